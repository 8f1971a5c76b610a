package worker

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"google.golang.org/grpc/credentials"
)

// FromEnvironment reads the settings from QUORATE_WORKERS_SLOTS, QUORATE_WORKERS_TOKEN or QUORATE_WORKERS_TOKEN_FILE,
// and for TLS from QUORATE_WORKERS_CA, QUORATE_WORKERS_CERTIFICATE and QUORATE_WORKERS_KEY.
func FromEnvironment() ([]Setting, error) {
	var settings []Setting
	token := os.Getenv("QUORATE_WORKERS_TOKEN")
	if file := os.Getenv("QUORATE_WORKERS_TOKEN_FILE"); file != "" {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		token = strings.TrimSpace(string(text))
	}
	settings = append(settings, Token(token))
	if slots := os.Getenv("QUORATE_WORKERS_SLOTS"); slots != "" {
		count, err := strconv.Atoi(slots)
		if err != nil || count < 1 {
			return nil, fmt.Errorf("QUORATE_WORKERS_SLOTS is %q: give a number from 1", slots)
		}
		settings = append(settings, Slots(count))
	}
	ca, certificate := os.Getenv("QUORATE_WORKERS_CA"), os.Getenv("QUORATE_WORKERS_CERTIFICATE")
	if ca == "" {
		if certificate != "" {
			return nil, errors.New("QUORATE_WORKERS_CERTIFICATE also requires QUORATE_WORKERS_CA, which verifies the node")
		}
		return settings, nil
	}
	text, err := os.ReadFile(ca)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	if !config.RootCAs.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("%s is not a PEM certificate", ca)
	}
	if certificate != "" {
		pair, err := tls.LoadX509KeyPair(certificate, os.Getenv("QUORATE_WORKERS_KEY"))
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return append(settings, TLS(credentials.NewTLS(config))), nil
}
