package caller

import (
	"os"
	"os/exec"
	"path/filepath"
)

// typedProgram returns argv[0] as an absolute path, or nothing if it names no program.
func typedProgram() string {
	path, _ := exec.LookPath(os.Args[0]) // with exec.ErrDot it has a path too
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	dir, _ := os.Getwd()    // strict mode refuses a removed directory
	return dir + "/" + path // Join would take ".." away before the links are known
}

// programVariable carries Caller.Program to the supervisor of `child run`. There, argv[0] names only the role.
const programVariable = "MKNET_TYPED_PROGRAM"

// PassProgramOn prepares the environment for a supervisor that calls OfSupervisor.
func PassProgramOn() {
	_ = os.Setenv(programVariable, typedProgram()) // the name is valid
}

// OfSupervisor returns the caller of the process that has called PassProgramOn.
func OfSupervisor() *Caller {
	program := os.Getenv(programVariable)
	_ = os.Unsetenv(programVariable) // the name is valid
	return &Caller{Env: os.Environ(), Program: program}
}
