// The TLS settings, judged by crypto/tls.

package inputs

import (
	"bufio"
	"crypto/tls"
	"encoding/binary"
	"io"
	"net"
	"strings"
	"testing"
)

// handshakes reports whether a client with the configuration connects.
func (w weir) handshakes(config *tls.Config) bool {
	config.InsecureSkipVerify = true
	connection, err := tls.Dial("tcp", strings.TrimPrefix(w.endpoint().URL, "https://"), config)
	if err == nil {
		connection.Close()
	}
	return err == nil
}

func TestTheListenerAllowsOnlyItsTLSSettings(t *testing.T) {
	t.Parallel()
	withSuite := func(suite uint16) *tls.Config {
		return &tls.Config{MaxVersion: tls.VersionTLS12, CipherSuites: []uint16{suite}}
	}
	withGroup := func(group tls.CurveID) *tls.Config { return &tls.Config{CurvePreferences: []tls.CurveID{group}} }
	clients := map[string]*tls.Config{
		"aes": withSuite(tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256), "chacha": withSuite(tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256),
		"x25519": withGroup(tls.X25519), "p384": withGroup(tls.CurveP384), "hybrid": withGroup(tls.SecP256r1MLKEM768),
	}
	for flag, refused := range map[string]string{
		"--tls-min-version=VersionTLS12": "",
		"--tls-min-version=VersionTLS13": "aes chacha",
		"--tls-cipher-suites=TLS_AES_256_GCM_SHA384, TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305": "aes",
		"--tls-curve-preferences=24,23": "x25519 hybrid",
	} {
		t.Run(flag, func(t *testing.T) {
			h := newHome(t)
			h.write(defaultPath, kubeconfig(direct(), withToken))
			w := h.serve("localhost:0", flag)
			for name, config := range clients {
				if got, want := w.handshakes(config.Clone()), !strings.Contains(refused, name); got != want {
					t.Errorf("the client %s connects: %t, want %t", name, got, want)
				}
			}
		})
	}
}

// startStrictGateway leads to the apiserver, but closes a connection whose hello does not fit into one packet. It returns its address.
func startStrictGateway(t *testing.T) string {
	const recordHeaderBytes, maxHelloBytes = 5, 1_400
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	t.Cleanup(func() { listener.Close() })
	admit := func(reader *bufio.Reader, _ io.Writer) bool {
		header, err := reader.Peek(recordHeaderBytes)
		return err == nil && binary.BigEndian.Uint16(header[3:]) <= maxHelloBytes
	}
	go serveTunnels(listener, admit)
	return listener.Addr().String()
}

func TestTheLogNamesTheFlagForAGatewayThatDropsALargeHello(t *testing.T) {
	t.Parallel()
	config := kubeconfig(server("https://"+startStrictGateway(t), "ca.crt"), withToken)
	first, second := newHome(t), newHome(t)
	first.write(defaultPath, config)
	second.write(defaultPath, config)
	w := first.serve("localhost:0")
	remedy := w.await(w.log, `WARN.*(--upstream-tls-curve-preferences=[0-9,]+)`)
	second.serve("localhost:0", remedy).assertMirrors()
}
