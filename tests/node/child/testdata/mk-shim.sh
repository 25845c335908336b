#!/bin/bash
# Starts the real mk-shim, but lets it dial kerf.sh's instance 5 on a Unix socket. With any other
# address it fails as on a kernel without that transport.
echo $$ >"$VM/shim.pid"
instance='vsock://5:1022?transport=multikernel'
[[ " $* " == *" --agent $instance "* ]] || exit 14
exec "$SHIM" "${@/#"$instance"/unix://$VM/agent.sock}"
