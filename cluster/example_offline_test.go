package cluster_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/consentd/consentd/cluster"
)

// stoppedReplica returns the data directory of a stopped single-replica cluster.
func stoppedReplica() (dir string) {
	dir, err := os.MkdirTemp("", "consentd")
	if err != nil {
		panic(err)
	}
	node, err := cluster.Open(context.Background(), cluster.Options{DataDir: dir})
	if err != nil {
		panic(err)
	}
	for node.Ready() != nil {
		<-time.After(10 * time.Millisecond)
	}
	if err := node.Close(); err != nil {
		panic(err)
	}
	return dir
}

// This example compresses the backup of a stopped replica, as the CLI does.
func ExampleBackUpStopped() {
	dir := stoppedReplica()
	defer os.RemoveAll(dir)
	var file bytes.Buffer
	compressed, err := cluster.CompressBackup(&file)
	if err != nil {
		panic(err)
	}
	options := cluster.OfflineOptions{DataDir: dir}
	state, err := cluster.BackUpStopped(context.Background(), options, compressed)
	if err != nil {
		panic(err)
	}
	if err := compressed.Close(); err != nil {
		panic(err)
	}
	info, err := cluster.Inspect(&file)
	fmt.Println(info.Index == state.Index, info.Subjects, err)
	// Output: true 0 <nil>
}

// This example forms a new cluster from the last surviving replica. The callback confirms that
// losing writes is acceptable.
func ExampleForceNewCluster() {
	dir := stoppedReplica()
	defer os.RemoveAll(dir)
	options := cluster.OfflineOptions{DataDir: dir}
	was, id, err := cluster.ForceNewCluster(options, func(s cluster.LastState) error {
		fmt.Println("lost members:", len(s.Others))
		return nil
	})
	fmt.Println(was.ClusterID != id, err)
	// Output:
	// lost members: 0
	// true <nil>
}

// All functions that read a backup accept both compressed and uncompressed input. UncompressBackup
// is for callers that need the raw bytes.
func ExampleUncompressBackup() {
	var file bytes.Buffer
	compressed, err := cluster.CompressBackup(&file)
	if err != nil {
		panic(err)
	}
	if _, err := io.WriteString(compressed, "consentd backup 1\n"); err != nil {
		panic(err)
	}
	if err := compressed.Close(); err != nil {
		panic(err)
	}
	plain, err := io.ReadAll(cluster.UncompressBackup(&file))
	fmt.Printf("%q %v\n", plain, err)
	// Output: "consentd backup 1\n" <nil>
}
