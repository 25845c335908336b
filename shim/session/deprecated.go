package session

import data "mknet/shim/pump"

// Key encrypts one direction of a lane.
//
// Deprecated: Use [data.Key].
type Key = data.Key

// Lane is one connection of a session.
//
// Deprecated: Use [data.Lane].
type Lane = data.Lane
