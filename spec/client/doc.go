// Package client is the Go client of mknetd's API. It uses the Unix socket or, for CNI verbs and reads, TCP with
// mutual TLS.
//
// A runtime states a tenant's list, ports and limit with one call, [Client.SetRuntimePart]. It also needs
// [Client.Provision] and [Client.Release], and may use [Client.Flows], [Client.Wakeups] and [Client.Usage].
// The other methods that change a list, ports or a limit act as the operator.
//
// There are three kinds of errors. An *api.Error is an answer of mknetd. An error that
// matches ErrUnreachable means that no answer came: mknetd may have done the call or not. A
// *ReplyError is an answer that the API does not allow.
//
// The client keeps a few idle connections. Close ends them.
package client
