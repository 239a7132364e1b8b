// Command kafka runs kfake, an implementation of Kafka's protocol, for the Kafka recipe's tests.
// It is a module of its own, so that consentd doesn't depend on a Kafka library.
//
//	kafka [CERT KEY PASSWORD]
//
// With arguments, it requires TLS and SASL. It prints its address, and then executes the commands
// on its standard input:
//
//	expire PARTITION OFFSET   deletes the messages before the offset
//	recreate                  deletes the topic, and creates it again
package main

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

const (
	topic      = "newsletter"
	partitions = 4
)

func main() {
	// Kafka creates topics on request by default.
	options := []kfake.Opt{kfake.AllowAutoTopicCreation(), kfake.SeedTopics(partitions, topic)}
	if len(os.Args) == 4 {
		certificate, err := tls.LoadX509KeyPair(os.Args[1], os.Args[2])
		if err != nil {
			log.Fatal(err)
		}
		options = append(options,
			kfake.TLS(&tls.Config{Certificates: []tls.Certificate{certificate}}),
			kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-512", "consentd", os.Args[3]))
	}

	cluster, err := kfake.NewCluster(options...)
	if err != nil {
		log.Fatal(err)
	}
	advertiseOldVersions(cluster)
	fmt.Println(cluster.ListenAddrs()[0])

	for commands := bufio.NewScanner(os.Stdin); commands.Scan(); {
		if err := execute(cluster, commands.Text()); err != nil {
			log.Fatalf("%s: %v", commands.Text(), err)
		}
		fmt.Println("done")
	}
}

// advertiseOldVersions answers ApiVersions as Kafka 2.8 does. librdkafka 2.0 uses SASL only if the
// broker lists version 0 of the handshake, which kfake doesn't. It then sends version 1.
func advertiseOldVersions(cluster *kfake.Cluster) {
	cluster.ControlKey(kmsg.ApiVersions.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		response := r.ResponseKind().(*kmsg.ApiVersionsResponse)
		kversion.V2_8_0().EachMaxKeyVersion(func(key, version int16) {
			response.ApiKeys = append(response.ApiKeys,
				kmsg.ApiVersionsResponseApiKey{ApiKey: key, MaxVersion: version})
		})
		return response, nil, true
	})
}

func execute(cluster *kfake.Cluster, command string) error {
	if command == "recreate" {
		return errors.Join(cluster.DeleteTopic(topic), cluster.CreateTopic(topic, partitions, nil))
	}

	var partition int32
	var offset int64
	if _, err := fmt.Sscanf(command, "expire %d %d", &partition, &offset); err != nil {
		return err
	}
	return cluster.DeleteRecords(topic, partition, offset)
}
