package datapath

import (
	"context"
	"errors"
	"log/slog"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
)

// follow calls look at once and after each wanted report, until ctx ends. After an error it
// tries again. Each look has a new subscription, so that many changes during it cause only
// one more call.
func follow(ctx context.Context, log *slog.Logger, groups nlio.Groups, wanted func(kind uint16, data []byte) bool, look func() error) {
	said := ""
	nlio.Follow(ctx, groups, func(r *nlio.Reports) error {
		if err := look(); err != nil {
			return err
		}
		if err := r.Until(wanted); err != nil && !errors.Is(err, unix.ENOBUFS) {
			return err
		}
		said = ""
		return nil
	}, func(err error) {
		if err.Error() != said {
			said = err.Error()
			log.Error("cannot watch the kernel, trying again", "err", err)
		}
	})
}
