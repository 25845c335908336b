package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// deviations says, by its number, how an item asks more or less than SPEC.md of CNI 1.1.0.
var deviations = map[int]string{
	3:  "demands that the plugin checks the ID, and limits its length",
	5:  "demands that the plugin checks the name",
	7:  "demands that nothing is harmed",
	9:  "demands the cleanup without prevResult too",
	11: "demands the cleanup without prevResult too",
	15: "demands an error without prevResult",
	17: "needs a default route",
	19: "needs a link on the host",
	20: "forbids output",
	28: "limits CPU time and side effects",
	29: "demands the removal of links from a namespace that still exists",
	31: "tests the key cni.dev/attachments, and a missing key",
	34: "demands the cleanup with an empty result too",
	35: "sends null as runtimeConfig",
	36: "sends keys that a plugin may refuse",
	41: "sends a duplicate ADD",
	44: "needs a link on the host, and lets mk-cni omit the veth in a child's namespace",
	45: "needs a gateway",
	46: "needs a route",
	47: "demands support for the optional key dns",
	48: "accepts a refusal: mk-cni must be the first plugin",
	49: "forbids other keys",
	50: "demands a certain code for each case",
}

const pageStart = `# CNI conformance

Each of these %d items runs in five CNI versions.

**The items are not the CNI specification.** A number with * asks more or less than CNI 1.1.0, as the
[second table](#differences-from-cni) says. All items also demand that a successful DEL, CHECK or STATUS prints nothing,
and some that a refused ADD leaves no link. So a plugin can fail an item and still conform to CNI.

| item | asks | %s |
|---|---|%s
`

const deviationsStart = `
## Differences from CNI

| item | unlike CNI, it |
|---|---|
`

// page returns the results as Markdown.
func page(plugins []string, table map[run]cell) string {
	var b strings.Builder
	fmt.Fprintf(&b, pageStart, len(items), strings.Join(plugins, " | "), strings.Repeat("---|", len(plugins)))
	for i, it := range items {
		number := i + 1
		mark := ""
		if deviations[number] != "" {
			mark = "*"
		}
		fmt.Fprintf(&b, "| %d%s | %s |", number, mark, it.asks)
		for _, name := range plugins {
			fmt.Fprintf(&b, " %s |", outcomes(table, name, number))
		}
		b.WriteString("\n")
	}
	b.WriteString(deviationsStart)
	for _, number := range slices.Sorted(maps.Keys(deviations)) {
		fmt.Fprintf(&b, "| %d | %s |\n", number, deviations[number])
	}
	return b.String()
}

// outcomes returns the text of one cell. It names the versions only if their outcomes differ.
func outcomes(table map[run]cell, plugin string, number int) string {
	by := map[outcome][]string{}
	for _, v := range versions {
		if c, ok := table[run{plugin, number, v, ""}]; ok {
			by[c.Outcome] = append(by[c.Outcome], v)
		}
	}
	var parts []string
	for _, o := range []outcome{pass, fail, absent} {
		if len(by) == 1 && by[o] != nil {
			parts = append(parts, string(o))
		} else if by[o] != nil {
			parts = append(parts, string(o)+" "+strings.Join(by[o], " "))
		}
	}
	return strings.Join(parts, ", ")
}
