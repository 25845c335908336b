package cli

import (
	"errors"
	"strconv"
	"strings"
)

// port is the value of a flag. pflag's own numbers read 0120 as 80.
type port uint16

func (p *port) String() string { return strconv.Itoa(int(*p)) }
func (p *port) Type() string   { return "uint16" }
func (p *port) Set(s string) error {
	base := 10
	if strings.HasPrefix(s, "0x") {
		base = 0
	}
	n, err := strconv.ParseUint(s, base, 16)
	if err != nil {
		return errors.New("must be a number from 1 to 65535")
	}
	*p = port(n)
	return nil
}
