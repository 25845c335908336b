package datapath

import (
	"fmt"

	"mknet/mknetd/internal/kernel/datapath/bpf"
)

// cookiesMap has the SYN-ACKs that could be valid SYN cookies.
const cookiesMap = "tls_cookies"

// cookies is the flag of the accounts for that map.
const cookies = uint32(bpf.ProgramPayerFlagCOOKIES)

// The structs of bpf/tls_cookies.h. Times are in units of 2^30 ns.
type (
	cookieKey struct {
		Block, PeriodEnd uint32
		Server           [24]byte
	}
	cookieEntry struct {
		Bits         uint64
		Until, Payer uint32
	}
)

// collectCookies removes the expired cookies, and counts the others in used.
func (p *PolicyMaps) collectCookies(now uint64, used map[bpf.ProgramPayer]int) error {
	m, err := p.openTLSMap(cookiesMap)
	if m == nil {
		return err
	}
	defer m.Close()
	const batch = 4096
	err = eachEntry(m, batch, func(key cookieKey, entry cookieEntry) error {
		// A program may renew an entry until its period ends.
		lastUse := uint64(max(key.PeriodEnd, entry.Until)) << 30
		if now > lastUse+uint64(flowMargin) {
			return remove(m, &key)
		}
		used[bpf.ProgramPayer{Addr: entry.Payer, Way: cookies}]++
		used[bpf.ProgramPayer{Way: cookies}]++
		return nil
	})
	if err != nil {
		return fmt.Errorf("collect expired SYN cookies: %w", err)
	}
	return nil
}
