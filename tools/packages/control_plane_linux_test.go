//go:build extra

package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// controlPlane is a real etcd, kube-apiserver and kube-controller-manager on a loopback address. It
// has no nodes, so pods are admitted but never run.
type controlPlane struct {
	folder string
}

// controlPlaneTimeout is the timeout for each wait. The API server starts slowly on a busy machine.
const controlPlaneTimeout = 3 * time.Minute

const kubeconfig = `
apiVersion: v1
kind: Config
current-context: test
contexts: [{name: test, context: {cluster: test, user: admin}}]
clusters: [{name: test, cluster: {server: %q, certificate-authority: apiserver.crt}}]
users: [{name: admin, user: {token: %q}}]
`

// startControlPlane starts the control plane processes and stops them when the test ends.
func startControlPlane(t *testing.T) *controlPlane {
	t.Helper()
	programs := []string{"etcd", "kube-apiserver", "kube-controller-manager", "kubectl"}
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			t.Fatalf("%s is missing: install etcd, kubernetes-server and kubernetes-client from "+
				"conda-forge, as .ci/run extra does", program)
		}
	}

	// No other test uses this address, so the ports are free.
	host := fmt.Sprintf("127.251.%d.%d", os.Getpid()>>8%256, 1+os.Getpid()%254)
	etcd, etcdPeer := "http://"+host+":26200", "http://"+host+":26201"
	const apiPort = "26202"

	c := &controlPlane{folder: t.TempDir()}
	token := rand.Text()
	writeTestFile(t, c.file("tokens.csv"), token+",admin,admin,system:masters\n")
	writeTestFile(t, c.file("accounts.key"), newSigningKey(t))
	writeTestFile(t, c.file("kubeconfig"),
		fmt.Sprintf(kubeconfig, "https://"+host+":"+apiPort, token))

	c.start(t, "etcd", "--data-dir="+c.file("etcd"), "--unsafe-no-fsync",
		"--listen-client-urls="+etcd, "--advertise-client-urls="+etcd,
		"--listen-peer-urls="+etcdPeer, "--initial-advertise-peer-urls="+etcdPeer,
		"--initial-cluster=default="+etcdPeer)
	c.start(t, "kube-apiserver", "--etcd-servers="+etcd, "--cert-dir="+c.folder,
		"--bind-address="+host, "--advertise-address="+host, "--secure-port="+apiPort,
		"--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/16",
		"--token-auth-file="+c.file("tokens.csv"), "--authorization-mode=RBAC",
		"--service-account-issuer=test", "--service-account-key-file="+c.file("accounts.key"),
		"--service-account-signing-key-file="+c.file("accounts.key"))
	c.await(t, "ok", "get", "--raw=/readyz")

	c.start(t, "kube-controller-manager", "--kubeconfig="+c.file("kubeconfig"),
		"--controllers=statefulset,deployment,replicaset,serviceaccount",
		"--leader-elect=false", "--secure-port=0")
	return c
}

func newSigningKey(t *testing.T) string {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	encoded, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: encoded}))
}

func (c *controlPlane) file(name string) string { return filepath.Join(c.folder, name) }

// command returns a Cmd with a clean environment, because the user's environment could point at a
// real cluster.
func (c *controlPlane) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = []string{"HOME=" + c.folder, "KUBECONFIG=" + c.file("kubeconfig")}
	return cmd
}

// start runs a server in the background. If the test fails, it prints the tail of the server's log.
func (c *controlPlane) start(t *testing.T, program string, args ...string) {
	t.Helper()
	var log strings.Builder
	cmd := c.command(t.Context(), program, args...)
	cmd.Stderr = &log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		_ = cmd.Wait() // killed when the test's context is canceled
		if t.Failed() {
			t.Logf("tail of the %s log:\n%s", program, log.String()[max(0, log.Len()-2000):])
		}
	})
}

// try runs kubectl or Helm. A returned error includes the program's stderr.
func (c *controlPlane) try(t *testing.T, program string, args ...string) (string, error) {
	t.Helper()
	var message strings.Builder
	cmd := c.command(t.Context(), program, args...)
	cmd.Stderr = &message
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w\n%s", program, strings.Join(args, " "), err, &message)
	}
	return string(out), nil
}

func (c *controlPlane) run(t *testing.T, program string, args ...string) string {
	t.Helper()
	out, err := c.try(t, program, args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// await retries a kubectl command until its output equals want.
func (c *controlPlane) await(t *testing.T, want string, args ...string) {
	t.Helper()
	for began := time.Now(); ; time.Sleep(300 * time.Millisecond) {
		got, err := c.try(t, "kubectl", args...)
		if err == nil && got == want {
			return
		}
		if time.Since(began) > controlPlaneTimeout {
			t.Fatalf("timed out: kubectl %s = %q, %v, want %q",
				strings.Join(args, " "), got, err, want)
		}
	}
}

// namespace is a Kubernetes namespace that enforces the restricted Pod Security Standard.
type namespace struct {
	*controlPlane
	name string
}

func (c *controlPlane) newNamespace(t *testing.T, name string) namespace {
	t.Helper()
	c.run(t, "kubectl", "create", "namespace", name)
	c.run(t, "kubectl", "label", "namespace", name, "pod-security.kubernetes.io/enforce=restricted")

	// Pods aren't admitted until the controller has created the default service account.
	c.await(t, "serviceaccount/default\n", "get", "serviceaccounts", "-n", name, "-o", "name")
	return namespace{c, name}
}

func (n namespace) kubectl(t *testing.T, args ...string) string {
	t.Helper()
	return n.run(t, "kubectl", append(args, "--namespace", n.name)...)
}

// tryHelm installs or upgrades a release.
func (n namespace) tryHelm(t *testing.T, release, chart string, flags ...string) error {
	t.Helper()
	args := []string{"upgrade", "--install", release, chart, "--namespace", n.name}
	_, err := n.try(t, helmProgram(t), append(args, flags...)...)
	return err
}

func (n namespace) helm(t *testing.T, release, chart string, flags ...string) {
	t.Helper()
	if err := n.tryHelm(t, release, chart, flags...); err != nil {
		t.Fatal(err)
	}
}

// awaitPods waits until the namespace has exactly these pods, in alphabetical order.
func (n namespace) awaitPods(t *testing.T, names string) {
	t.Helper()
	n.await(t, names, "get", "pods", "-n", n.name, "-o", "jsonpath={.items[*].metadata.name}")
}
