// A worker with one handler: quorate submit checksum '"/etc/hostname"'
package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"quorate.io/worker"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	defer stop()
	settings, err := worker.FromEnvironment()
	if err != nil {
		log.Fatal(err)
	}
	w := worker.New(os.Args[1], settings...)
	w.Handle("checksum", checksum, worker.Options{Timeout: time.Minute})
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

// checksum returns the checksum of a file on this machine.
func checksum(ctx context.Context, task *worker.Task) (any, error) {
	path, err := worker.Argument[string](task, 0, "path")
	if err != nil {
		return nil, err
	}
	file, err := os.Open(path)
	if os.IsNotExist(err) {
		return nil, worker.Final(err) // a retry would not find the file either
	}
	if err != nil {
		return nil, err
	}
	defer file.Close()
	hash := sha256.New()
	size, err := io.Copy(hash, contextReader{ctx, file})
	fmt.Fprintf(task.Output(), "read %d bytes\n", size)
	return map[string]any{"sha256": hex.EncodeToString(hash.Sum(nil)), "bytes": size}, err
}

// contextReader stops reading when its context is cancelled.
type contextReader struct {
	ctx context.Context
	io.Reader
}

func (r contextReader) Read(into []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, context.Cause(r.ctx)
	}
	return r.Reader.Read(into)
}
