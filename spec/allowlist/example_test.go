package allowlist_test

import (
	"fmt"
	"log"

	"mknet/spec/allowlist"
	"mknet/spec/policy"
)

// A runtime reads a tenant's text, and gets the Entries of an api.RuntimePart.
func ExampleParse() {
	list, err := allowlist.Parse(allowlist.Options{}, "https://Example.org/, *.example.net:80,443 # mirrors\n!ads.example.net")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(list.Words())

	_, err = allowlist.Parse(allowlist.Options{}, "example.org:0")
	fmt.Println(err)
	// Output:
	// [!ads.example.net *.example.net *.example.net:80 example.org]
	// "example.org:0": the port must be from 1 to 65535, or a range such as 8000-8099
}

// A runtime tells a tenant which entry would allow a denied flow.
func ExampleEntry() {
	fmt.Println(allowlist.Entry(policy.Peer{Domain: "example.org"}, policy.TCP, 5432))
	// Output: example.org:5432
}
