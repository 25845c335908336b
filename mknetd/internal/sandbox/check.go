package sandbox

// CheckLandlock returns the error that NewStrict gives on a kernel without a usable Landlock.
func CheckLandlock() error {
	_, err := landlockABI()
	return err
}
