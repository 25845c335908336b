package api

import (
	"bytes"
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
	if err != nil || len(strict) == 0 {
		return ExplainWrongType(err)
	}
	// The library has one type for unknown and repeated fields, so ask again for the unknown ones alone.
	unknown, _ := json.UnmarshalStrict(data, v, json.DisallowUnknownFields)
	if field, ok := errors.AsType[json.FieldError](errors.Join(unknown...)); ok {
		return &UnknownFieldError{errors.Join(strict...), field.FieldPath()}
	}
	return errors.Join(strict...)
}

// UnknownFieldError is the error of Decode if the request has a field that its type lacks.
type UnknownFieldError struct {
	error
	Name string // of the first one, such as "pod.labls"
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
