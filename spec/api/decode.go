package api

import (
	"bytes"
	"cmp"
	"errors"
	"unicode/utf8"

	"sigs.k8s.io/json"
)

// Decode reads a request as mknetd does. It refuses JSON that two parsers may read
// differently: unknown or repeated fields, wrong case, invalid UTF-8.
func Decode(data []byte, v any) error {
	if err := checkObject(data); err != nil {
		return err
	}
	strict, err := json.UnmarshalStrict(data, v)
	return cmp.Or(err, errors.Join(strict...))
}

func checkObject(data []byte) error {
	if !utf8.Valid(data) {
		return errors.New("is not valid UTF-8")
	}
	if !bytes.HasPrefix(bytes.TrimLeft(data, " \t\r\n"), []byte("{")) {
		return errors.New("is not a JSON object")
	}
	return nil
}
