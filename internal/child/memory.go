package child

import (
	"fmt"
	"strings"

	"mknet/internal/job"
)

// memoryPanic is the kernel's message if it finds no process to kill (out_of_memory, mm/oom_kill.c).
const memoryPanic = "System is deadlocked on memory"

// sayMemoryKills explains a status that the child's kernel may have caused. The user does not see its console.
func (c Config) sayMemoryKills(result job.Result) {
	if result.MemoryKills == 0 {
		return
	}
	victims := "1 process"
	if result.MemoryKills > 1 {
		victims = fmt.Sprint(result.MemoryKills, " processes")
	}
	c.say("has run out of memory (%d MiB usable), so its kernel has killed %s. %s",
		result.MemoryBytes>>20, victims, c.memoryCure())
}

// sayMemoryPanic names the cure if the end of the console shows a crash for lack of memory.
func (c Config) sayMemoryPanic(lastWords string) {
	if strings.Contains(lastWords, memoryPanic) {
		c.say("has run out of memory. %s", c.memoryCure())
	}
}

func (c Config) memoryCure() string {
	if c.HasMemoryFlag {
		return "Give it more with --memory"
	}
	return "Give it more in its launcher"
}
