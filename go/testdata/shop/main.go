// Command shop is built by a test as a module outside the checkout.
package main

import (
	"context"
	"io"
	"log"
	"net/http"
	"os"
	"time"

	"pico.invalid/pico"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	client, err := pico.NewClient(pico.Config{Server: "https://pico.test", TokenFile: os.Args[1]})
	if err != nil {
		log.Fatal(err)
	}
	listener, err := client.ListenPublic(ctx, "shop")
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(http.Serve(listener, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.Copy(w, r.Body) })))
}
