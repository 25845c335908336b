package api

import "mknet/spec/endpoint"

// validateGuest checks the fields for guests with a NIC.
func (r CreateRequest) validateGuest() error {
	wiring, clone := r.Mode.Wiring(), r.Guest != endpoint.Guest{}
	switch {
	case wiring != endpoint.ByTAP && (clone || r.TAP != endpoint.TAP{}):
		return Errorf(InvalidArgument, `tap and guest are for mode "tap"`)
	case (wiring == endpoint.ByDevice) != (r.Device != ""):
		return Errorf(InvalidArgument, `device and mode "netdev" need each other`)
	case r.NoDHCP && !r.Mode.HasNIC():
		return Errorf(InvalidArgument, `only the modes "tap" and "netdev" have DHCP`)
	case r.TAP.Name == r.IfName:
		return Errorf(InvalidArgument, "tap: name %s: must differ from the name of the CNI interface", r.TAP.Name)
	case clone && !r.MAC.IsZero() && r.MAC != r.Guest.MAC:
		return Errorf(InvalidArgument, "mac %s: differs from guest.mac %s", r.MAC, r.Guest.MAC)
	}
	if err := r.TAP.Validate(); err != nil {
		return Errorf(InvalidArgument, "tap: %v", err)
	}
	if err := r.Guest.Validate(); clone && err != nil {
		return Errorf(InvalidArgument, "guest: %v", err)
	}
	if err := endpoint.ValidateDeviceName(r.Device); r.Device != "" && err != nil {
		return Errorf(InvalidArgument, "device: %v", err)
	}
	return nil
}
