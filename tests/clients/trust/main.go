// Usage: trust CA_FILE HOST:PORT [SERVER_NAME]. Completes a TLS handshake, or prints the error and exits with 1.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"log"
	"os"
)

func main() {
	trusted, err := os.ReadFile(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(trusted)
	if len(os.Args) > 3 {
		config.ServerName = os.Args[3]
	}
	connection, err := tls.Dial("tcp", os.Args[2], config)
	if err != nil {
		log.Fatal(err)
	}
	connection.Close()
}
