package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"
)

// remoteNamespace simulates the replicas' namespace in a second Kubernetes cluster.
const remoteNamespace = "abroad"

// pool is a StatefulSet from learners.md. Its pods use consecutive loopback addresses, starting at
// first.
type pool struct {
	name, namespace, domain string
	first, size             int
}

var (
	voterPool   = pool{"consentd", replicasNamespace, "eu.example.com", 1, 3}
	learnerPool = pool{"consentd-learner", replicasNamespace, "eu.example.com", 4, 2}
	remotePool  = pool{"consentd-us-learner", remoteNamespace, "us.example.com", 6, 2}
)

func (p pool) pod(number int) string { return fmt.Sprint(p.name, "-", number) }

// TestLearnersGuide runs the commands of the chart's learners.md, with a process for each pod.
func TestLearnersGuide(t *testing.T) {
	day := beginFirstDay(t)
	day.follow(t, "1.", 1)
	day.follow(t, "2.", 0)
	day.follow(t, "3.", 0, 3)
	day.issueCertificates(t, replicasNamespace)
	day.follow(t, "3.", 4)
	day.startPods(t, voterPool, 0, 1, 2)
	day.follow(t, "4.", 0, 1)
	day.page = readFile(t, currentChart, "learners.md")

	members := map[string]string{}
	for i := range voterPool.size {
		members[voterPool.pod(i)] = "voter at " + voterPool.localName(i) + ":7435"
	}
	for i := range learnerPool.size {
		members[learnerPool.pod(i)] = "learner at " + learnerPool.localName(i) + ":7435"
	}
	day.follow(t, "Add learners", 0)
	day.startPods(t, learnerPool, 0, 1)
	day.expectMembers(t, members)
	day.expectWithdrawal(t, "anna", learnerPool, voterPool)

	// A learner that is still a member can rejoin after losing its volume.
	day.kill(t, learnerPool.pod(0))
	day.shell(t, "kubectl -n $ns delete pvc data-"+learnerPool.pod(0))
	day.startPods(t, learnerPool, 0)
	day.expectMembers(t, members)

	// The cluster stays healthy when a learner is removed, and the learner can be added again.
	remaining := maps.Clone(members)
	delete(remaining, learnerPool.pod(1))
	day.kill(t, learnerPool.pod(1))
	day.follow(t, "Remove learners", 0)
	day.expectMembers(t, remaining)
	day.startPods(t, learnerPool, 1)
	day.expectMembers(t, members)

	// The running cluster moves to the advertised addresses in a rolling update.
	const step = "Learners in another"
	day.follow(t, step, 0, 1)
	for _, p := range []pool{voterPool, learnerPool} {
		for i := range p.size {
			day.kill(t, p.pod(i))
			day.startPods(t, p, i)
			role, _, _ := strings.Cut(members[p.pod(i)], " ")
			members[p.pod(i)] = role + " at " + p.advertisedName(i) + ":7435"
		}
	}
	day.expectMembers(t, members)

	day.follow(t, step, 2)
	day.shell(t, "ns="+remoteNamespace)
	day.follow(t, step, 3)
	day.issueCertificates(t, remoteNamespace)
	day.startPods(t, remotePool, 0, 1)
	for i := range remotePool.size {
		members[remotePool.pod(i)] = "learner at " + remotePool.advertisedName(i) + ":7435"
	}
	day.expectMembers(t, members)
	day.expectWithdrawal(t, "ben", voterPool, remotePool)
	day.expectWithdrawal(t, "carla", remotePool, learnerPool)
}

func (p pool) localName(number int) string {
	return fmt.Sprintf("%s.%s-members.%s.svc", p.pod(number), p.name, p.namespace)
}

func (p pool) advertisedName(number int) string { return p.pod(number) + "." + p.domain }

// hostsOf returns the /etc/hosts entries for a Kubernetes cluster's pods: that cluster's internal
// names and all advertised names.
func (d *firstDay) hostsOf(namespace string) string {
	var hosts strings.Builder
	for _, p := range []pool{voterPool, learnerPool, remotePool} {
		for i := range p.size {
			address := d.address(p.first + i)
			fmt.Fprintln(&hosts, address, p.advertisedName(i))
			if p.namespace == namespace {
				fmt.Fprintln(&hosts, address, p.localName(i), p.pod(i)+"."+p.name+"-members")
			}
		}
	}
	return hosts.String()
}

// startPods runs pods of an installed StatefulSet, and waits until they are ready.
func (d *firstDay) startPods(t *testing.T, p pool, numbers ...int) {
	t.Helper()
	manifest := readFile(t, d.shared, p.namespace, "chart.yaml")
	set := objectsOf[workload](t, manifest)["StatefulSet/"+p.name].Spec
	if set.Replicas != p.size || set.ServiceName != p.name+"-members" {
		t.Fatalf("StatefulSet %s has %d replicas and service %q, want %d and %q",
			p.name, set.Replicas, set.ServiceName, p.size, p.name+"-members")
	}

	for _, i := range numbers {
		replica := pod{
			podSpec: set.Template.Spec, name: p.pod(i), namespace: p.namespace,
			address: d.address(p.first + i), hosts: d.hostsOf(p.namespace),
		}
		d.start(t, replica, replica.Containers[0])
	}
	for _, i := range numbers {
		d.await(t, "curl -sf http://"+d.address(p.first+i)+":7434/readyz")
	}
}

// expectMembers waits until the members have these roles and addresses. A replica may be ready
// before it has registered a new address.
func (d *firstDay) expectMembers(t *testing.T, want map[string]string) {
	t.Helper()
	for began := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		got := d.healthyMembers(t)
		if maps.Equal(got, want) {
			return
		}
		if time.Since(began) > time.Minute {
			t.Fatalf("timed out waiting for members: got\n%v\nwant\n%v", got, want)
		}
	}
}

// healthyMembers waits until the cluster is healthy, and returns each member's role and address.
func (d *firstDay) healthyMembers(t *testing.T) map[string]string {
	t.Helper()
	d.shell(t, "consentd cluster status --wait-healthy --wait-timeout 1m -o json >/mnt/status.json")
	var status struct {
		Members []struct{ ID, Role, Address string }
	}
	if err := json.Unmarshal([]byte(readFile(t, d.shared, "status.json")), &status); err != nil {
		t.Fatal(err)
	}

	roles := map[string]string{"LEADER": "voter", "VOTER": "voter", "LEARNER": "learner"}
	got := map[string]string{}
	for _, member := range status.Members {
		got[member.ID] = roles[member.Role] + " at " + member.Address
	}
	return got
}

// expectWithdrawal records a withdrawal through the writer pool and waits until the reader pool
// returns DENY.
func (d *firstDay) expectWithdrawal(t *testing.T, person string, writer, reader pool) {
	t.Helper()
	call := func(command string, at pool) string {
		return fmt.Sprintf("(. /mnt/variables; cd $PWD; consentd %s %s@example.com "+
			"recommendations/web --token-file shop.token --addr %s:7433)",
			command, person, d.address(at.first))
	}
	d.await(t, call("record withdraw", writer))
	d.await(t, call("check", reader)+" | grep 'DENY.*WITHDRAWN'")
}
