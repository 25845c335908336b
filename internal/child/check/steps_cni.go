package check

import (
	"context"
	"errors"
	"fmt"

	"mknet/internal/child"
	"mknet/spec/endpoint"
)

// attach makes a new namespace, and calls ADD for it.
func (c *checker) attach(
	ctx context.Context, name string, link child.Link, podAccess endpoint.Access,
) (*attachment, error) {
	a, err := c.newAttachment(name, link, podAccess)
	if err != nil {
		return nil, err
	}
	if err := a.add(ctx); err != nil {
		return nil, err
	}
	return a, nil
}

func (c *checker) addFirst(ctx context.Context) (err error) {
	c.first, err = c.attach(ctx, NewName(), c.Link, endpoint.Deny)
	if err != nil {
		return err
	}
	c.inventory.expectObjects(ctx, c.first.endpoint)
	return nil
}

func (c *checker) checkFirst(ctx context.Context) error { return c.first.check(ctx) }

func (c *checker) addSecond(ctx context.Context) (err error) {
	c.second, err = c.attach(ctx, NewName(), child.VsockLink, endpoint.Deny)
	if err != nil {
		return err
	}
	if c.second.endpoint.Address == c.first.endpoint.Address {
		return fmt.Errorf("both attachments have the address %s", c.first.endpoint.Address)
	}
	return errors.Join(c.second.check(ctx), c.first.check(ctx))
}

// deleteAll stops the child, and deletes the endpoints one by one. No DEL may harm the next endpoint.
func (c *checker) deleteAll(ctx context.Context) error {
	errs := []error{c.child.stop()}
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	for _, a := range c.attachments {
		if a.deleted {
			continue
		}
		if a == c.second {
			errs = append(errs, a.check(ctx))
		}
		errs = append(errs, a.delete(ctx))
	}
	return errors.Join(errs...)
}

// beginSecondRound uses the first attachment's name again, so stale state of that would show. This time the two
// attachments may reach each other.
func (c *checker) beginSecondRound(ctx context.Context) (err error) {
	c.descriptors.endFirstRound()
	defer func() {
		if err != nil { // the inventory must not blame mknetd for these endpoints
			err = errors.Join(err, c.deleteAll(ctx))
		}
	}()
	c.first, err = c.attach(ctx, c.first.name, c.Link, endpoint.Allow)
	if err != nil {
		return err
	}
	c.second, err = c.attach(ctx, NewName(), child.VsockLink, endpoint.Allow)
	if err != nil {
		return err
	}
	if err := c.first.check(ctx); err != nil {
		return err
	}
	return c.bootAgain(ctx)
}
