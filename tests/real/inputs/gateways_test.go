// Proxies and gateways in front of the apiserver. They lead to it whatever address they are asked for.

package inputs

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"testing"

	"weir.dev/tests/real/internal/cluster"
)

// proxyLogin is the user and password of every proxy, as they are written in a URL.
const proxyLogin = "bob:p%40ss@"

// startProxy starts an http, https or socks5 proxy and returns its address.
func startProxy(t *testing.T, scheme string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	if scheme == "https" {
		pair, err := tls.LoadX509KeyPair(pkiFile("server.crt"), pkiFile("server.key"))
		check(t, err)
		listener = tls.NewListener(listener, &tls.Config{Certificates: []tls.Certificate{pair}})
	}
	t.Cleanup(func() { listener.Close() })
	admit := admitConnect
	if scheme == "socks5" {
		admit = admitSocks
	}
	go serveTunnels(listener, admit)
	return listener.Addr().String()
}

// serveTunnels returns once the listener is closed.
func serveTunnels(listener net.Listener, admit func(*bufio.Reader, io.Writer) bool) {
	for {
		near, err := listener.Accept()
		if err != nil {
			return
		}
		go tunnel(near, admit)
	}
}

func tunnel(near net.Conn, admit func(*bufio.Reader, io.Writer) bool) {
	defer near.Close()
	reader := bufio.NewReader(near)
	if !admit(reader, near) {
		return
	}
	far, err := net.Dial("tcp", plane.A.Address())
	if err != nil {
		return
	}
	go func() {
		_, _ = io.Copy(far, reader)
		far.Close()
	}()
	_, _ = io.Copy(near, far)
}

func admitConnect(reader *bufio.Reader, writer io.Writer) bool {
	request, err := http.ReadRequest(reader)
	if err != nil || request.Method != http.MethodConnect {
		return false
	}
	if request.Header.Get("Proxy-Authorization") != "Basic "+base64.StdEncoding.EncodeToString([]byte("bob:p@ss")) {
		_, _ = io.WriteString(writer, "HTTP/1.1 407 Proxy Authentication Required\r\nConnection: close\r\n\r\n")
		return false
	}
	_, err = io.WriteString(writer, "HTTP/1.0 200 Connection established\r\n\r\n")
	return err == nil
}

// admitSocks expects a password and a host name. After a read error the fields are empty.
func admitSocks(reader *bufio.Reader, writer io.Writer) bool {
	field := func(skipped int) string {
		_, _ = reader.Discard(skipped)
		length, _ := reader.ReadByte()
		text, _ := io.ReadAll(io.LimitReader(reader, int64(length)))
		return string(text)
	}
	field(1)
	_, _ = writer.Write([]byte{5, 2})
	if field(1) != "bob" || field(0) != "p@ss" {
		return false
	}
	_, _ = writer.Write([]byte{1, 0})
	host := field(4)
	_, _ = reader.Discard(2)
	_, err := writer.Write([]byte{5, 0, 0, 1, 0, 0, 0, 0, 0, 0})
	return err == nil && host == "api.invalid"
}

// startPlainGateway serves the API over plain HTTP, like `kubectl proxy`, and returns its address. It rejects weir's token.
func startPlainGateway(t *testing.T) string {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(plane.A.Direct().CA)
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "https", Host: plane.A.Address()})
	proxy.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == "Bearer "+cluster.WeirToken {
			t.Error("the token was sent without TLS")
		}
		r.Header.Set("Authorization", "Bearer "+cluster.AdminToken)
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}
