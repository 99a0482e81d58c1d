// The client of containerd_ranges.py.
//
//	containerd-ranges IMAGE DIGEST SIZE      writes the file "layer"
package main

import (
	"context"
	"io"
	"log"
	"net/http"
	"os"
	"strconv"
	"sync/atomic"

	"github.com/containerd/containerd/v2/core/remotes"
	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/containerd/v2/core/transfer"
	"github.com/opencontainers/go-digest"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

// The daemon's max_concurrent_downloads and concurrent_layer_fetch_buffer.
const connections, rangeBytes = 8, 8 << 20

type rangeCounter struct{ responses atomic.Int64 }

func (counter *rangeCounter) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := http.DefaultTransport.RoundTrip(request)
	if err == nil && response.StatusCode == http.StatusPartialContent {
		counter.responses.Add(1)
	}
	return response, err
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal("error: ", err)
	}
	return value
}

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: containerd-ranges IMAGE DIGEST SIZE")
	}
	counter := &rangeCounter{}
	hosts := docker.ConfigureDefaultRegistries(
		docker.WithPlainHTTP(docker.MatchAllHosts), docker.WithClient(&http.Client{Transport: counter}))
	resolver := docker.NewResolver(docker.ResolverOptions{Hosts: hosts})
	resolver.(remotes.ResolverWithOptions).SetOptions(
		transfer.WithMaxConcurrentDownloads(connections), transfer.WithConcurrentLayerFetchBuffer(rangeBytes))
	layer := oci.Descriptor{
		MediaType: oci.MediaTypeImageLayerGzip,
		Digest:    digest.Digest(os.Args[2]),
		Size:      must(strconv.ParseInt(os.Args[3], 10, 64)),
	}
	fetcher := must(resolver.Fetcher(context.Background(), os.Args[1]))
	must(io.Copy(must(os.Create("layer")), must(fetcher.Fetch(context.Background(), layer))))
	if count := counter.responses.Load(); count < connections {
		log.Fatalf("error: the layer came in %d ranges instead of at least %d", count, connections)
	}
}
