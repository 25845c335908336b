package host

import (
	"time"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/names/resolver"
	"mknet/spec/api"
)

const proxyInterval = 30 * time.Second

// watchProxy checks an entry of the key proxy until Close.
func (s *Shared) watchProxy(entry string) {
	for s.ctx.Err() == nil {
		err := resolver.CheckProxy(s.ctx, entry, s.cfg.NameServers())
		earlier, _ := s.proxyErrors.Swap(entry, err)
		if err != nil && earlier == nil && s.ctx.Err() == nil {
			s.log.Warn("the company's proxy has failed", "err", err)
		} else if err == nil && earlier != nil {
			s.log.Info("the company's proxy answers again", "proxy", entry)
		}
		wakeup.Tick(s.ctx, proxyInterval)
	}
}

// reportProxies adds the proxies that have failed their last check. Endpoints still start, and reach direct sites.
func (s *Shared) reportProxies(h *api.Health) {
	for _, entry := range s.cfg.Proxy {
		if err, _ := s.proxyErrors.Load(entry); err != nil {
			h.Causes = append(h.Causes, api.HealthCause{Code: resolver.ProxyCause, Message: err.(error).Error()})
			h.LimitsExisting = true
		}
	}
}
