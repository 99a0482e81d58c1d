// The client of stargz.py.
//
//	stargz convert ARCHIVE LAYER
//	stargz read IMAGE DIGEST      writes the files "last" and "layer"
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/containerd/containerd/reference"
	"github.com/containerd/containerd/remotes/docker"
	"github.com/containerd/stargz-snapshotter/cache"
	"github.com/containerd/stargz-snapshotter/estargz"
	"github.com/containerd/stargz-snapshotter/fs/config"
	"github.com/containerd/stargz-snapshotter/fs/remote"
	"github.com/opencontainers/go-digest"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

const (
	// SOCI, the least patient snapshotter, waits this long for a response.
	lastFileTimeMax = 3 * time.Second
	chunkBytes      = 50_000
	// More than the 16 ranges that Shoal sends as separate parts.
	manyRanges = 20
)

func check(err error) {
	if err != nil {
		log.Fatal("error: ", err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// rangeRecorder keeps the status of the response to the request with many ranges.
type rangeRecorder struct{ status int }

func (recorder *rangeRecorder) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := http.DefaultTransport.RoundTrip(request)
	if err == nil && strings.Count(request.Header.Get("Range"), "-") == manyRanges {
		recorder.status = response.StatusCode
	}
	return response, err
}

type blobReader struct{ blob remote.Blob }

func (reader blobReader) ReadAt(buffer []byte, offset int64) (int, error) {
	return reader.blob.ReadAt(buffer, offset)
}

func convert(archive, layer string) {
	file := must(os.Create(layer))
	writer := estargz.NewWriterLevel(file, 1)
	check(writer.AppendTar(must(os.Open(archive))))
	must(writer.Close())
	check(file.Close())
}

func read(image, layer string) {
	var problems []string
	recorder, began := &rangeRecorder{}, time.Now()
	hosts := func(name reference.Spec) ([]docker.RegistryHost, error) {
		client := &http.Client{Transport: recorder}
		return []docker.RegistryHost{{Client: client, Scheme: "http", Host: name.Hostname(), Path: "/v2"}}, nil
	}
	resolver := remote.NewResolver(config.BlobConfig{ChunkSize: chunkBytes}, nil)
	blob := must(resolver.Resolve(context.Background(), hosts, must(reference.Parse(image)),
		oci.Descriptor{Digest: digest.Digest(layer)}, cache.NewMemoryCache()))
	files := must(estargz.Open(io.NewSectionReader(blobReader{blob}, 0, blob.Size())))
	check(os.WriteFile("last", must(io.ReadAll(must(files.OpenFile("last")))), 0o644))
	if took := time.Since(began); took > lastFileTimeMax {
		problems = append(problems, fmt.Sprintf("the last file took %.1fs, more than %v", took.Seconds(), lastFileTimeMax))
	}

	// With every second chunk in its cache, the library requests all gaps at once.
	for number := int64(0); number < manyRanges; number++ {
		check(blob.Cache(2*number*chunkBytes, chunkBytes))
	}
	check(blob.Cache(0, 2*manyRanges*chunkBytes))
	if recorder.status != http.StatusPartialContent {
		problems = append(problems, fmt.Sprintf("%d ranges got status %d instead of 206", manyRanges, recorder.status))
	}

	whole := make([]byte, blob.Size())
	must(blob.ReadAt(whole, 0))
	check(os.WriteFile("layer", whole, 0o644))
	if problems != nil {
		log.Fatal("error: ", strings.Join(problems, "; "))
	}
}

func main() {
	log.SetFlags(0)
	commands := map[string]func(string, string){"convert": convert, "read": read}
	if len(os.Args) != 4 || commands[os.Args[1]] == nil {
		log.Fatal("usage: stargz convert ARCHIVE LAYER | stargz read IMAGE DIGEST")
	}
	commands[os.Args[1]](os.Args[2], os.Args[3])
}
