package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"strings"
	"time"

	"k8s.io/client-go/rest"
)

const (
	dialInterval = 100 * time.Millisecond
	dialTimeout  = 30 * time.Second
)

// dialForever lists over a new connection each time, and prints `dial STATUS SOURCE` or `dial failed ERROR`. Like a client
// on glibc, it tries only the first address of the server's name. It repeats nothing.
func dialForever(config *rest.Config, namespace string) {
	config.Timeout = dialTimeout
	config.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		host, port, err := net.SplitHostPort(address)
		if err != nil {
			return nil, err
		}
		addresses, err := net.DefaultResolver.LookupHost(ctx, host)
		if err != nil {
			return nil, err
		}
		return new(net.Dialer).DialContext(ctx, network, net.JoinHostPort(addresses[0], port))
	}
	config.NextProtos = []string{"http/1.1"}
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		log.Fatal(err)
	}
	for range time.Tick(dialInterval) {
		outcome, err := list(client, config.Host+"/api/v1/namespaces/"+namespace+"/configmaps")
		if err != nil {
			outcome = "failed " + err.Error()
		}
		fmt.Println("dial", outcome)
	}
}

func list(client *http.Client, url string) (string, error) {
	request, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	request.Close = true
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	_, err = io.Copy(io.Discard, response.Body)
	source, _, _ := strings.Cut(cmp.Or(response.Header.Get("Weir-Answered-By"), "apiserver"), ";")
	return fmt.Sprint(response.StatusCode, " ", source), err
}
