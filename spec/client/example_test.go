package client_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

// Make an endpoint for one boot of a child, and delete it again. Both calls wait for a restart of mknetd.
func ExampleClient_Provision() {
	mknetd, err := client.New(api.DefaultSocket, client.WithPatience(10*time.Second))
	if err != nil {
		log.Fatal(err)
	}
	defer mknetd.Close()

	sandbox := endpoint.Sandbox{ID: "web", Generation: rand.Text()}
	request := api.ProvisionRequest{Sandbox: sandbox}
	request.Attachment = endpoint.Attachment{Network: "vms", ContainerID: "web", IfName: "eth0"}
	request.RequestID = sandbox.Generation // a repeated call gets the same endpoint
	request.List = api.RuntimePart{Entries: []string{"example.org"}}.List()
	made, err := mknetd.Provision(context.Background(), request)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("the child's address is", made.Endpoint.Address)

	// One call replaces the list, the ports and the limit.
	part := api.RuntimePart{Entries: []string{"example.com"}, Bandwidth: &endpoint.Bandwidth{EgressRate: 10e6}}
	if _, err := mknetd.SetRuntimePart(context.Background(), made.Endpoint.Generation, part); err != nil {
		log.Fatal(err)
	}

	release := api.ReleaseRequest{Generation: made.Endpoint.Generation, Sandbox: sandbox}
	if _, err := mknetd.Release(context.Background(), release); err != nil {
		log.Fatal(err)
	}
}

// Tell a deleted endpoint from a mknetd that does not answer. Here the socket's directory is empty.
func ExampleClient_GetEndpoint() {
	dir, err := os.MkdirTemp("", "")
	if err != nil {
		log.Fatal(err)
	}
	defer os.Remove(dir)
	mknetd, err := client.New(dir + "/mknetd.sock")
	if err != nil {
		log.Fatal(err)
	}
	defer mknetd.Close()

	ep, err := mknetd.GetEndpoint(context.Background(), endpoint.NewGeneration())
	switch {
	case err == nil:
		fmt.Println("the endpoint is", ep.State)
	case api.CodeOf(err) == api.NotFound:
		fmt.Println("the endpoint is gone")
	case errors.Is(err, client.ErrUnreachable):
		fmt.Println("mknetd is away: try again")
	default:
		fmt.Println(err)
	}
	// Output: mknetd is away: try again
}
