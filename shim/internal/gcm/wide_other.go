//go:build !amd64

package gcm

import "crypto/cipher"

func accelerate(standard cipher.AEAD, _ *[32]byte) cipher.AEAD { return standard }
