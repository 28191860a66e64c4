package pico_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"
	"time"

	"pico.invalid/pico"
)

func ExampleClient_ListenPublic() {
	client, err := pico.NewClient(pico.Config{
		Server:         "https://pico.example.com",
		TokenFile:      "/run/secrets/pico",
		Product:        "acme-agent",
		ProductVersion: "2.1",
		Logger:         slog.Default(),
	})
	if err != nil {
		log.Fatal(err)
	}
	listener, err := client.ListenPublic(context.Background(), "shop")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("online at", listener.URLs())
	go listener.Serve(&http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, "hello,", r.RemoteAddr)
	})})

	// After Ctrl-C, give requests a minute to finish.
	interrupt := make(chan os.Signal, 1)
	signal.Notify(interrupt, os.Interrupt)
	<-interrupt
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := client.Shutdown(ctx); err != nil {
		log.Print(err)
	}
}

func ExampleClient_ListenTCP() {
	client, err := pico.NewClient(pico.Config{Server: "https://pico.example.com", TokenFile: "/run/secrets/pico"})
	if err != nil {
		log.Fatal(err)
	}
	listener, err := client.ListenTCP(context.Background(), "echo")
	if err != nil {
		log.Fatal(err)
	}
	for {
		conn, err := listener.Accept()
		if err != nil {
			log.Fatal(err)
		}
		go func() {
			defer conn.Close()
			io.Copy(conn, conn)
		}()
	}
}

func ExampleClient_Dial() {
	client, err := pico.NewClient(pico.Config{Server: "https://pico.example.com", TokenFile: "/run/secrets/pico"})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	conn, err := client.Dial(context.Background(), "echo")
	if err != nil {
		log.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintln(conn, "hello")
	conn.CloseWrite()
	io.Copy(os.Stdout, conn)
}

func Example_errors() {
	client, err := pico.NewClient(pico.Config{
		Server:    "https://pico.example.com",
		TokenFunc: func(context.Context) (string, error) { return "", os.ErrPermission },
	})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	_, err = client.Listen(context.Background(), "shop")
	fmt.Println(errors.Is(err, pico.ErrToken), errors.Is(err, os.ErrPermission))
	// Output: true true
}
