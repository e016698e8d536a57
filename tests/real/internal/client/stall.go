// A client that stops reading.

package client

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"
)

// Stall simulates a client that stops reading. It requests path on a new HTTP/1.1 connection with a small
// receive buffer and reads only the status line. The caller closes the connection.
func Stall(endpoint Endpoint, token, path string) (io.Closer, error) {
	address, err := url.Parse(endpoint.URL)
	if err != nil {
		return nil, err
	}
	tcp, err := net.Dial("tcp", address.Host)
	if err != nil {
		return nil, err
	}
	request := "GET " + path + " HTTP/1.1\r\nHost: weir\r\nAuthorization: Bearer " + token + "\r\n\r\n"
	if err := stall(tcp.(*net.TCPConn), address.Hostname(), endpoint.CA, request); err != nil {
		return nil, errors.Join(err, tcp.Close())
	}
	return tcp, nil
}

func stall(tcp *net.TCPConn, name string, ca []byte, request string) error {
	const receiveBuffer = 4 << 10
	if err := tcp.SetReadBuffer(receiveBuffer); err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	connection := tls.Client(tcp, &tls.Config{RootCAs: roots, ServerName: name, NextProtos: []string{"http/1.1"}})
	if _, err := io.WriteString(connection, request); err != nil {
		return err
	}
	line, err := bufio.NewReaderSize(connection, 1<<10).ReadString('\n')
	if err == nil && !strings.Contains(line, " 200 ") {
		err = fmt.Errorf("%q", line)
	}
	return err
}
