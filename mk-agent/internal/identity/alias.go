package identity

// The alias of lo lasts as long as the boot (or a network namespace that plays one), needs no
// path and no kernel option, and only root can change it. Our word in it is
//
//	mk-agent:ID:SEALED
//
// ID names the used token. Every process can read an alias, so SEALED is the next token,
// encrypted. The key is derived from net.ipv4.tcp_fastopen_key: that secret has the same
// lifetime, and only root can read it. The kernel's keyring would outlive a namespace.

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"mknet/mk-agent/internal/link"
	"mknet/mk-agent/internal/mounts"
	"mknet/spec/pump"
)

const (
	aliasPrefix = "mk-agent:"
	secretPath  = "sys/net/ipv4/tcp_fastopen_key" // below /proc
)

// errNoKey means that the alias shows the use of a token, but cannot hold the next one.
var errNoKey = errors.New("net.ipv4.tcp_fastopen_key is out of reach")

// readAlias returns the token that follows the token id, or errUnused.
func readAlias(id string) (pump.Token, error) {
	lo, err := netlink.LinkByIndex(link.LoopbackIndex)
	if err != nil {
		return pump.Token{}, fmt.Errorf("alias of lo: %w", err)
	}
	for word := range strings.FieldsSeq(lo.Attrs().Alias) {
		if sealed, ok := strings.CutPrefix(word, aliasPrefix+id+":"); ok {
			return unseal(id, sealed)
		}
	}
	return pump.Token{}, errUnused
}

// writeAlias records that next follows the token id. Other words of the alias stay.
func writeAlias(id string, next pump.Token) error {
	lo, err := netlink.LinkByIndex(link.LoopbackIndex)
	if err != nil {
		return fmt.Errorf("alias of lo: %w", err)
	}
	sealed, sealErr := seal(id, next)
	ours := func(word string) bool { return strings.HasPrefix(word, aliasPrefix) }
	words := slices.DeleteFunc(strings.Fields(lo.Attrs().Alias), ours)
	words = append(words, aliasPrefix+id+":"+sealed)
	if err := netlink.LinkSetAlias(lo, strings.Join(words, " ")); err != nil {
		return fmt.Errorf("set the alias of lo: %w", err)
	}
	return sealErr
}

func seal(id string, next pump.Token) (string, error) {
	aead, err := bootCipher(id)
	if err != nil {
		return "", err
	}
	return base64.RawURLEncoding.EncodeToString(aead.Seal(nil, nil, next[:], nil)), nil
}

func unseal(id, sealed string) (pump.Token, error) {
	aead, err := bootCipher(id)
	if err != nil {
		return pump.Token{}, err
	}
	raw, err := base64.RawURLEncoding.DecodeString(sealed)
	if err == nil {
		raw, err = aead.Open(nil, nil, raw, nil)
	}
	if err != nil || len(raw) != pump.TokenBytes {
		return pump.Token{}, errors.New("the alias of lo or net.ipv4.tcp_fastopen_key has changed")
	}
	return pump.Token(raw), nil
}

func bootCipher(id string) (cipher.AEAD, error) {
	secret, err := bootSecret()
	if err != nil {
		return nil, fmt.Errorf("%w: %v", errNoKey, err) //nolint:errorlint // a missing /proc is no missing token file
	}
	key, err := hkdf.Key(sha256.New, []byte(secret), []byte(id), "mknet kept token", 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// bootSecret returns the primary key of TCP Fast Open. If there is none yet, it sets a random one,
// as the kernel does at the first use (tcp_fastopen_init_key_once, net/ipv4/tcp_fastopen.c).
func bootSecret() (string, error) {
	f, err := os.OpenFile("/proc/"+secretPath, os.O_RDWR, 0)
	if err != nil {
		f, err = mounts.OpenInPrivateProc(secretPath, os.O_RDWR)
	}
	if err != nil {
		return "", err
	}
	defer f.Close()
	text, err := io.ReadAll(f)
	if err != nil {
		return "", err
	}
	secret, _, _ := strings.Cut(strings.TrimSpace(string(text)), ",")
	if strings.Trim(secret, "0-") != "" {
		return secret, nil
	}
	var random [16]byte
	_, _ = rand.Read(random[:]) // it never fails
	secret = fmt.Sprintf("%x-%x-%x-%x", random[:4], random[4:8], random[8:12], random[12:])
	_, err = f.WriteAt([]byte(secret), 0)
	return secret, err
}
