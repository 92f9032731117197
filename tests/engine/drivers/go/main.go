// Runs the image by Testcontainers for Go until the input ends.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/kafka"
)

func main() {
	ctx := context.Background()
	container, err := kafka.Run(ctx, "thalweg")
	check(err)
	brokers, err := container.Brokers(ctx)
	check(err)
	fmt.Println(brokers[0])
	_, err = io.ReadAll(os.Stdin)
	check(err)
	// The module's first process is a shell, which ignores SIGTERM.
	check(container.Terminate(ctx, testcontainers.StopTimeout(0)))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
