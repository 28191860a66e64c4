// Command benchmark is the service that tests/measure/features measures, with an embedded tunnel
// or on a port.
//
//	benchmark URL ENDPOINT
//	benchmark HOST:PORT
package main

import (
	"context"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"

	"pico.invalid/pico"
)

func main() {
	large := make([]byte, 1<<20)
	http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "hello") })
	http.HandleFunc("/large", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", strconv.Itoa(len(large)))
		w.Write(large)
	})
	switch arguments := os.Args[1:]; len(arguments) {
	case 1:
		log.Fatal(http.ListenAndServe(arguments[0], nil))
	case 2:
		log.Fatal(serveEndpoint(arguments[0], arguments[1]))
	default:
		log.Fatal("expected URL ENDPOINT, or HOST:PORT")
	}
}

func serveEndpoint(url, endpoint string) error {
	client, err := pico.NewClient(pico.Config{Server: url})
	if err != nil {
		return err
	}
	listener, err := client.ListenPublic(context.Background(), endpoint)
	if err != nil {
		return err
	}
	return listener.Serve(&http.Server{})
}
