package main

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
)

// These namespaces differ from the README's, to catch steps that hardcode a namespace.
const (
	replicasNamespace = "legal"
	shopNamespace     = "store"
)

// firstDay runs the steps of deploy/kubernetes/README.md on a test machine.
type firstDay struct {
	*machine

	page     string
	shared   string // mounted at /mnt on the machine
	replicas []pod
	shop     pod
}

// TestKubernetesGuide runs the commands in the chart's README. Containers are emulated by
// processes started from the images, with the arguments, user and secrets of the rendered chart.
func TestKubernetesGuide(t *testing.T) {
	day := beginFirstDay(t)
	day.follow(t, "1.", 1)
	day.follow(t, "2.", 0)
	day.follow(t, "3.", 0, 1, 2, 3)
	day.issueCertificates(t, replicasNamespace)
	day.follow(t, "3.", 4)
	day.startReplicas(t)
	day.follow(t, "4.", 0, 1, 2)
	day.run(t, "grep CONSENTD_JOIN_ONLY /mnt/"+replicasNamespace+"/chart.yaml")

	day.follow(t, "5.", 0, 1)
	day.startShop(t)
	if got := day.follow(t, "5.", 2); !strings.Contains(got, "WITHDRAWN") {
		t.Errorf("sidecar check after the withdrawal = %q, want it to contain WITHDRAWN", got)
	}

	day.scrapeAsPodMonitor(t)
	day.follow(t, "6.", 0)

	day.await(t, "ls /mnt/"+replicasNamespace+"/consentd-backups/*.backup")
	day.follow(t, "7.", 0, 1)
	day.page = readFile(t, currentChart, "repair.md")
	day.shell(t, commands(t, day.page, "All volumes lost", 0)+"test $? = 0")

	day.askReleasedSidecar(t)
	day.withdrawAsShop(t)
	day.runTestPod(t)

	if got, _ := day.try(t, `tar -xOf /opt/v0.2.0/consentd-sidecar_*_image.tar |
		grep -ao '"Test":[^]]*'`); !strings.Contains(got, `"CMD","consentd-sidecar","--check-ready"`) {
		t.Errorf("sidecar image health check = %q, want consentd-sidecar --check-ready", got)
	}
}

func beginFirstDay(t *testing.T) *firstDay {
	t.Helper()
	day := &firstDay{page: readFile(t, "../..", chartFolder, "README.md"), shared: t.TempDir()}
	helm := []byte(readFile(t, helmProgram(t)))
	if err := os.WriteFile(filepath.Join(day.shared, "helm"), helm, 0o700); err != nil {
		t.Fatal(err)
	}

	day.machine = newMachine(t, "node", day.shared)
	day.shop = pod{name: "shop", namespace: shopNamespace, address: day.address(10)}
	build(t, "v0.2.0")
	day.run(t, `dpkg --install /opt/v0.2.0/consentd_*.deb
		/mnt/helm lint --strict /opt/v0.2.0/consentd_*_chart.tgz
		echo "export dist=/opt/v0.2.0 HOME=$(mktemp -d)" >/mnt/variables`)
	return day
}

// follow runs the given code blocks of a step, as if all steps ran in one shell session.
func (d *firstDay) follow(t *testing.T, step string, blocks ...int) string {
	t.Helper()
	var script []string
	for _, block := range blocks {
		script = append(script, commands(t, d.page, step, block))
	}
	return d.shell(t, strings.Join(script, "\n"))
}

// shell runs a script with the variables and working directory left by earlier scripts.
func (d *firstDay) shell(t *testing.T, script string) string {
	t.Helper()
	const check = "shop check anna@example.com recommendations/web"
	adapt := strings.NewReplacer(
		"ns=privacy", "ns="+replicasNamespace, "app_ns=shop", "app_ns="+shopNamespace,
		// Replace forwarded ports with pod addresses.
		"127.0.0.1:7433", d.address(1)+":7433", "127.0.0.1:7533", d.shop.address+":7433",
		// A denial has the exit code 3.
		check, check+" || test $? = 3",
		// Without a lenient --require, bench fails on a busy machine.
		"--duration 5s", "--duration 1s --warmup 0s --require 'p50<10s'",
	)

	return d.run(t, strings.Join([]string{
		readFile(t, "testdata/kubernetes.sh"), `. /mnt/variables; cd "$PWD"; set -a`,
		adapt.Replace(script), "export -p >/mnt/variables",
	}, "\n"))
}

// issueCertificates emulates cert-manager. It creates the secret for each installed Certificate,
// using that Certificate's DNS names and issuer.
func (d *firstDay) issueCertificates(t *testing.T, namespace string) {
	t.Helper()
	type secret struct {
		Name string `yaml:"secretName"`
	}
	objects := objectsOf[struct {
		Spec struct {
			Secret   secret                `yaml:",inline"`
			IsCA     bool                  `yaml:"isCA"`
			DNSNames []string              `yaml:"dnsNames"`
			Issuer   struct{ Name string } `yaml:"issuerRef"`
			CA       secret
		}
	}](t, readFile(t, d.shared, namespace, "chart.yaml"))

	var authorities, leaves string
	for name, object := range objects {
		switch spec := object.Spec; {
		case spec.IsCA:
			authorities += fmt.Sprintf(`mkdir %[1]s
				new_ca %[1]s/tls ca && mv %[1]s/tls.pem %[1]s/tls.crt
				`, spec.Secret.Name)
		case strings.HasPrefix(name, "Certificate/"):
			ca := objects["Issuer/"+spec.Issuer.Name].Spec.CA.Name
			leaves += fmt.Sprintf(`mkdir %[1]s
				cp %[2]s/tls.crt %[2]s/tls.pem && cp %[2]s/tls.crt %[1]s/ca.crt
				new_cert %[2]s/tls %[1]s/tls 'DNS:%[3]s' && mv %[1]s/tls.pem %[1]s/tls.crt
				`, spec.Secret.Name, ca, strings.Join(spec.DNSNames, ",DNS:"))
		}
	}
	d.run(t, certificateRecipe(t)+"cd /mnt/"+namespace+"\n"+authorities+leaves)
}

// startReplicas runs the installed StatefulSet. As in Kubernetes, a name without a namespace can
// only be resolved within that namespace.
func (d *firstDay) startReplicas(t *testing.T) {
	t.Helper()
	manifest := readFile(t, d.shared, replicasNamespace, "chart.yaml")
	set := objectsOf[workload](t, manifest)["StatefulSet/consentd"].Spec
	if image := set.Template.Spec.Containers[0].Image; image != "registry.example.com/consentd:0.2.0" {
		t.Errorf("replica image = %s, want registry.example.com/consentd:0.2.0 from step 1", image)
	}

	var shortNames, longNames strings.Builder
	for i := range set.Replicas {
		host := fmt.Sprintf("%s consentd-%d.%s", d.address(i+1), i, set.ServiceName)
		fmt.Fprintln(&shortNames, host)
		fmt.Fprintln(&longNames, host+"."+replicasNamespace+".svc")
	}
	d.shop.hosts = longNames.String()

	for i := range set.Replicas {
		replica := pod{
			podSpec: set.Template.Spec, name: fmt.Sprint("consentd-", i), namespace: replicasNamespace,
			address: d.address(i + 1), hosts: shortNames.String() + longNames.String(),
		}
		d.replicas = append(d.replicas, replica)
		d.start(t, replica, replica.Containers[0])
	}
	for _, replica := range d.replicas {
		d.await(t, "curl -sf http://"+replica.address+":7434/readyz")
	}
}

func (d *firstDay) startShop(t *testing.T) {
	t.Helper()
	manifest := readFile(t, d.shared, shopNamespace, "shop.yaml")
	d.shop.podSpec = objectsOf[workload](t, manifest)["Deployment/shop"].Spec.Template.Spec
	d.start(t, d.shop, d.shop.InitContainers[0])
	d.await(t, "curl -sf http://"+d.shop.address+":7434/readyz")
}

// runTestPod runs a pod of "helm test", which must fail once its replica is down.
func (d *firstDay) runTestPod(t *testing.T) {
	t.Helper()
	const root = "/pods/test"
	manifest := readFile(t, d.shared, replicasNamespace, "chart.yaml")
	test := pod{
		podSpec: objectsOf[struct{ Spec podSpec }](t, manifest)["Pod/consentd-test-2"].Spec,
		hosts:   d.replicas[0].hosts,
	}
	command := test.command(test.Containers[0], root)
	d.run(t, test.unpack(test.Containers[0], root))
	d.await(t, command)

	d.kill(t, "consentd-2")
	if out, err := d.try(t, command); err == nil {
		t.Errorf("test pod of a stopped replica succeeded, want an error; output:\n%s", out)
	}
}

// scrapeAsPodMonitor verifies the installed PodMonitor's credentials. Metrics need no credentials
// on loopback, so it tests them with "cluster status", which uses the same certificate and role.
func (d *firstDay) scrapeAsPodMonitor(t *testing.T) {
	t.Helper()
	type secretKey struct{ Name, Key string }
	type podMonitor struct {
		Spec struct {
			Endpoints []struct {
				TLS struct {
					ServerName string `yaml:"serverName"`
					CA         struct{ Secret secretKey }
				} `yaml:"tlsConfig"`
				Authorization struct{ Credentials secretKey }
			} `yaml:"podMetricsEndpoints"`
		}
	}
	manifest := readFile(t, d.shared, replicasNamespace, "chart.yaml")
	endpoint := objectsOf[podMonitor](t, manifest)["PodMonitor/consentd"].Spec.Endpoints[0]
	file := func(s secretKey) string { return path.Join("/mnt", replicasNamespace, s.Name, s.Key) }

	for _, replica := range d.replicas {
		d.await(t, fmt.Sprintf(
			"consentd cluster status --addr %s:7433 --ca %s --server-name %s --token-file %s",
			replica.address, file(endpoint.TLS.CA.Secret), endpoint.TLS.ServerName,
			file(endpoint.Authorization.Credentials)))

		got := d.run(t, "curl -sS http://"+replica.address+":7434/metrics")
		if !strings.Contains(got, "consentd_backup_interval_seconds 3600") {
			t.Errorf("metrics of %s do not contain \"consentd_backup_interval_seconds "+
				"3600\":\n%.500s", replica.name, got)
		}
	}
}

// askReleasedSidecar runs a released sidecar.yaml with the new image in the replicas' namespace.
// Its check also verifies that Anna's withdrawal survived the restore.
func (d *firstDay) askReleasedSidecar(t *testing.T) {
	t.Helper()
	manifest := releasedFile(t, chartFolder+"/sidecar.yaml")
	released := pod{
		podSpec: objectsOf[workload](t, manifest)["Deployment/shop"].Spec.Template.Spec,
		name:    "released", namespace: replicasNamespace,
		address: d.address(11), hosts: d.replicas[0].hosts,
	}
	d.run(t, "cp -r /mnt/"+shopNamespace+"/consentd-sidecar /mnt/"+replicasNamespace)
	d.start(t, released, released.InitContainers[0])

	d.await(t, "consentd check anna@example.com recommendations/web "+
		"--addr unix:///pods/released/run/consentd/consentd.sock | grep WITHDRAWN")
}

// withdrawAsShop records a withdrawal with the CLI, using only the application container's
// environment and secrets.
func (d *firstDay) withdrawAsShop(t *testing.T) {
	t.Helper()
	const root = "/pods/application"
	application := d.shop.Containers[0]
	application.Image = "consentd"
	d.run(t, d.shop.unpack(application, root))

	application.Args = []string{"record", "withdraw", "ben@example.com", "recommendations/web"}
	d.run(t, d.shop.command(application, root))

	application.Args = []string{"check", "ben@example.com", "recommendations/web"}
	d.await(t, d.shop.command(application, root)+" | grep 'DENY.*WITHDRAWN'")
}
