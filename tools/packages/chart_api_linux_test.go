//go:build extra

package main

import (
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// TestChartAtAPIServer installs and upgrades the chart against a real Kubernetes API server. The
// controllers create the pods, which must pass the restricted Pod Security Standard.
func TestChartAtAPIServer(t *testing.T) {
	c := startControlPlane(t)
	c.run(t, "kubectl", "apply", "-f", "testdata/prerequisites.yaml")
	c.run(t, "kubectl", "wait", "--for=condition=Established", "crd", "--all")

	for _, test := range []struct {
		name string
		run  func(*testing.T, namespace)
	}{
		{"upgrade", testUpgrade},
		{"manifest", testManifest},
		{"template", testTemplate},
		{"helm-test", testHelmTest},
		{"all-values", testAllValues},
		{"only-learners", testOnlyLearners},
		{"cert-manager", testCertManager},
		{"examples", testExamples},
		{"component", testComponent},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, c.newNamespace(t, test.name)) })
	}
}

// chartRelease is the last release whose chart has neither pod settings nor learners.
const chartRelease = "3b83cd23"

const defaultVoters = "consentd-0 consentd-1 consentd-2"

// installReleasedChart installs the chart from chartRelease and returns the Helm flags it used.
func installReleasedChart(t *testing.T, n namespace) []string {
	t.Helper()
	archive := filepath.Join(t.TempDir(), "chart.tgz")
	out, err := exec.CommandContext(t.Context(), "git", "-C", "../..", "archive",
		"--prefix=consentd/", "--output="+archive, chartRelease+":"+chartFolder).CombinedOutput()
	if err != nil {
		t.Fatalf("git archive: %v\n%s", err, out)
	}

	flags := []string{"--set=storage.className=ssd,podMonitor.enabled=true," +
		"backups.enabled=true,backups.className=nfs"}
	n.helm(t, "any-name", archive, flags...)
	n.awaitPods(t, defaultVoters)
	return flags
}

// asDeployer returns the Helm flag that impersonates a least-privilege user. That user can list
// only secrets, where Helm stores its releases.
func asDeployer(t *testing.T, n namespace) string {
	t.Helper()
	n.kubectl(t, "create", "role", "objects", "--verb=get,create,update,patch,delete",
		"--resource=statefulsets,services,pvc,pdb,networkpolicies,podmonitors,secrets")
	n.kubectl(t, "create", "role", "releases", "--verb=list", "--resource=secrets")
	for _, role := range []string{"objects", "releases"} {
		n.kubectl(t, "create", "rolebinding", role, "--role="+role, "--user=deployer")
	}

	n.await(t, "yes\n", "auth", "can-i", "list", "secrets", "--as=deployer", "-n", n.name)
	return "--kube-as-user=deployer"
}

// identities lists the namespace's objects with their UIDs, which change if an object is recreated.
func identities(t *testing.T, n namespace) string {
	t.Helper()
	return n.kubectl(t, "get", "statefulsets,services,pvc,pdb,networkpolicies", "-o",
		`jsonpath={range .items[*]}{.kind} {.metadata.name} {.metadata.uid}{"\n"}{end}`)
}

// expectUpgradeInPlace checks that upgrade recreates no objects and produces valid pods.
func expectUpgradeInPlace(t *testing.T, n namespace, upgrade func()) {
	t.Helper()
	before := identities(t, n)
	upgrade()
	if after := identities(t, n); after != before {
		t.Errorf("objects after the upgrade:\n%swant them unchanged:\n%s", after, before)
	}

	// No pod becomes ready, so the rolling update replaces only the last one.
	n.await(t, "false", "get", "pod/consentd-2", "-n", n.name, "-o",
		"jsonpath={.spec.automountServiceAccountToken}")
	expectFields(t, n, "pod/consentd-2", map[string]string{
		".spec.volumes[*].projected":    "",
		".spec.serviceAccountName":      "default",
		".spec.securityContext.fsGroup": "65532",
	})
}

func testUpgrade(t *testing.T, n namespace) {
	t.Helper()
	flags := append(installReleasedChart(t, n), asDeployer(t, n))
	expectUpgradeInPlace(t, n, func() { n.helm(t, "any-name", currentChart, flags...) })

	for _, values := range []string{
		"fullnameOverride=other", "replicas=0,learners.replicas=1,learners.join={a:1}",
	} {
		err := n.tryHelm(t, "any-name", currentChart, "--set", values)
		if err == nil || !strings.Contains(err.Error(), "would delete the voters") {
			t.Errorf("helm upgrade --set %s = %v, want an error containing \"would delete the "+
				"voters\"", values, err)
		}
	}

	// A second release must not select the first release's pods or block its upgrades.
	n.helm(t, "second", currentChart, "--set=fullnameOverride=second,replicas=1")
	n.helm(t, "any-name", currentChart, "--reuse-values", "--set=learners.replicas=1")
	n.awaitPods(t, defaultVoters+" consentd-learner-0 second-0")
	expectSelections(t, n, map[string]string{
		"consentd": defaultVoters, "consentd-learner": "consentd-learner-0", "second": "second-0",
	})
	expectFields(t, n, "statefulset/consentd-learner", map[string]string{
		".spec.persistentVolumeClaimRetentionPolicy.*": "Retain Retain",
	})
}

// testManifest upgrades an installation made with kubectl apply, and then has Helm adopt it.
func testManifest(t *testing.T, n namespace) {
	t.Helper()
	released := filepath.Join(t.TempDir(), "consentd.yaml")
	writeTestFile(t, released, fileAt(t, chartRelease, chartFolder+"/consentd.yaml"))
	n.kubectl(t, "apply", "-f", released)
	n.awaitPods(t, defaultVoters)
	expectUpgradeInPlace(t, n, func() {
		n.kubectl(t, "apply", "-f", currentChart+"/consentd.yaml")
	})

	flags := []string{"--take-ownership"}
	if !strings.HasPrefix(n.run(t, helmProgram(t), "version", "--short"), "v3.") {
		flags = append(flags, "--server-side=false")
	}
	n.helm(t, "consentd", currentChart, flags...)
}

// testTemplate applies the output of "helm template" twice, as a user without rights to pods.
func testTemplate(t *testing.T, n namespace) {
	t.Helper()
	asDeployer(t, n)
	manifest := filepath.Join(t.TempDir(), "objects.yaml")
	for _, pool := range []string{"first", "second"} {
		writeTestFile(t, manifest, n.run(t, helmProgram(t), "template", "consentd", currentChart,
			"-n", n.name, "--set=nodeSelector.pool="+pool))
		n.kubectl(t, "apply", "-f", manifest, "--as=deployer")
	}
	n.awaitPods(t, defaultVoters)
}

// testHelmTest checks that a first installation has its tests, in a new namespace and with rights to
// only one namespace. No pod runs here, so "helm test" could succeed only if it had no tests.
func testHelmTest(t *testing.T, n namespace) {
	t.Helper()
	created := namespace{n.controlPlane, n.name + "-created"}
	created.helm(t, "consentd", currentChart, "--create-namespace")
	n.helm(t, "consentd", currentChart, asDeployer(t, n))

	for _, installed := range []namespace{created, n} {
		installed.awaitPods(t, defaultVoters)
		out, err := n.try(t, helmProgram(t), "test", "consentd", "-n", installed.name, "--timeout=1s")
		if err == nil {
			t.Fatalf("helm test in %s succeeded, want an error:\n%s", installed.name, out)
		}
		installed.awaitPods(t, defaultVoters+" consentd-test-0")
	}

	n.helm(t, "consentd", currentChart, "--reuse-values", "--set=learners.replicas=2")
	hooks := n.run(t, helmProgram(t), "get", "hooks", "consentd", "-n", n.name)
	const want = `[ready, "consentd-learner-1.consentd-learner-members:7434"]`
	if !strings.Contains(hooks, want) {
		t.Errorf("hooks after an upgrade:\n%swant a test with the arguments %s", hooks, want)
	}
}

func testAllValues(t *testing.T, n namespace) {
	t.Helper()
	n.helm(t, "007", currentChart, "--values=testdata/all-values.yaml")
	n.awaitPods(t, "no-0 no-1 no-2 no-learner-0 no-learner-1")

	// The test and repair pods must be admitted, but not selected as replicas.
	pods := filepath.Join(t.TempDir(), "pods.yaml")
	writeTestFile(t, pods, n.run(t, helmProgram(t), "template", "007", currentChart, "-n", n.name,
		"--values=testdata/all-values.yaml", "--set=repair=no-learner-1", withTestPods,
		"-s", "templates/test.yaml", "-s", "templates/repair.yaml"))
	n.kubectl(t, "create", "-f", pods)
	expectSelections(t, n, map[string]string{
		"no": "no-0 no-1 no-2", "no-learner": "no-learner-0 no-learner-1",
		"no-0": "no-0", "no-1": "no-1", "no-2": "no-2",
		"no-learner-0": "no-learner-0", "no-learner-1": "no-learner-1",
	})

	var expected map[string]map[string]string
	text := readFile(t, "testdata/all-values-objects.yaml")
	if err := yaml.Unmarshal([]byte(text), &expected); err != nil || len(expected) == 0 {
		t.Fatalf("parsing all-values-objects.yaml = %d objects, %v, want at least one",
			len(expected), err)
	}
	for object, fields := range expected {
		expectFields(t, n, object, fields)
	}
}

func testOnlyLearners(t *testing.T, n namespace) {
	t.Helper()
	// This is the maximum name length. Kubernetes would reject a longer name only once it appears
	// in a pod label.
	name := strings.Repeat("a", 44)
	n.helm(t, "us", currentChart, "--set=fullnameOverride="+name,
		"--set=replicas=0,learners.replicas=1,learners.join={a.example.com:7433}",
		"--set=networkPolicy.enabled=false,podMonitor.enabled=true,podMonitor.sidecars=false")
	n.helm(t, "us", currentChart, "--reuse-values", asDeployer(t, n))
	n.awaitPods(t, name+"-learner-0")

	got := n.kubectl(t, "get", "statefulsets,services,pdb,networkpolicies,podmonitors", "-o",
		"jsonpath={.items[*].metadata.name}")
	want := "NAME-learner NAME-learner NAME-learner-members NAME-learner NAME-consentd"
	if got = strings.ReplaceAll(got, name, "NAME"); got != want {
		t.Errorf("object names = %q, want %q", got, want)
	}
}

// testCertManager switches a running cluster to cert-manager, which must not replace its CA.
func testCertManager(t *testing.T, n namespace) {
	t.Helper()
	const enable = "--set=certManager.enabled=true"
	flags := append(installReleasedChart(t, n), enable)
	n.kubectl(t, "create", "secret", "generic", "consentd-tls")
	err := n.tryHelm(t, "any-name", currentChart, flags...)
	if err == nil || !strings.Contains(err.Error(), "set certManager.caSecret") {
		t.Errorf("upgrade with a new CA = %v, want an error that names caSecret", err)
	}

	n.helm(t, "any-name", currentChart, append(flags, "--set=certManager.caSecret=own")...)
	expectFields(t, n, "issuer/consentd-ca", map[string]string{".spec.ca.secretName": "own"})
	expectFields(t, n, "certificate/consentd", map[string]string{
		".spec.secretName":     "consentd-tls",
		".spec.issuerRef.name": "consentd-ca",
		".spec.usages[*]":      "digital signature server auth client auth",
	})

	n.helm(t, "new", currentChart, enable,
		"--set=fullnameOverride=new,secrets.tls=new-tls,learners.replicas=9")
	expectFields(t, n, "certificate/new-ca", map[string]string{".spec.isCA": "true"})
	expectFields(t, n, "certificate/new", map[string]string{".spec.dnsNames[-1]": "new-learner-8"})
}

// testExamples applies the manifests that the chart doesn't install.
func testExamples(t *testing.T, n namespace) {
	t.Helper()
	_, err := n.try(t, "kubectl", "run", "unrestricted", "--image=none", "-n", n.name)
	if err == nil || !strings.Contains(err.Error(), "violates PodSecurity") {
		t.Fatalf("kubectl run (unrestricted pod) = %v, want a PodSecurity violation", err)
	}

	n.kubectl(t, "apply", "-f", currentChart+"/backup-files.yaml")
	n.kubectl(t, "apply", "-f", currentChart+"/sidecar.yaml")

	// The PodMonitor finds sidecars by this label, container and port.
	n.await(t, "consentd:ops consentd:ops ", "get", "pods", "-n", n.name, "-l",
		"consentd-client=true", "-o",
		"jsonpath={range .items[*].spec.initContainers[0]}{.name}:{.ports[0].name} {end}")
}

// testComponent adds the sidecar to existing Deployments, which must keep their own settings.
func testComponent(t *testing.T, n namespace) {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(dir+"/sidecar", os.DirFS(currentChart+"/sidecar")); err != nil {
		t.Fatal(err)
	}
	writeTestFile(t, dir+"/deployments.yaml", readFile(t, "testdata/deployments.yaml"))
	writeTestFile(t, dir+"/kustomization.yaml", "resources: [deployments.yaml]\n"+
		"components: [sidecar]\nlabels: [{pairs: {app: any}, includeSelectors: true}]")
	n.kubectl(t, "apply", "-k", dir)

	const (
		pod     = ".spec.template.spec"
		mounts  = "/run/consentd /etc/consentd-application"
		token   = "/etc/consentd-application/token"
		volumes = "consentd-socket consentd-sidecar consentd-application"
	)
	expectFields(t, n, "deployment/full", map[string]string{
		pod + ".initContainers[*].name":     "consentd migrate",
		pod + ".containers[0]..mountPath":   "/outbox " + mounts,
		pod + ".containers[1]..mountPath":   mounts,
		pod + ".containers[0].env[*].value": "own " + token,
		pod + ".volumes[*].name":            volumes + " consentd-outbox",
		pod + ".securityContext":            `{"fsGroup":33,"supplementalGroups":[7,65532]}`,
	})
	expectFields(t, n, "deployment/minimal", map[string]string{
		".spec.template.metadata.labels.consentd-client": "true",

		pod + ".containers[0].env[*].value": token,
		pod + ".securityContext":            `{"supplementalGroups":[65532]}`,
	})
	expectFields(t, n, "deployment/excluded", map[string]string{pod + "..name": "redis"})
}

// expectFields checks an object's fields against the expected values, keyed by JSONPath.
func expectFields(t *testing.T, n namespace, object string, fields map[string]string) {
	t.Helper()
	const separator = "|"
	paths := slices.Sorted(maps.Keys(fields))
	template := "jsonpath={" + strings.Join(paths, "}"+separator+"{") + "}"
	got := strings.Split(n.kubectl(t, "get", object, "-o", template), separator)

	for i, path := range paths {
		if got[i] != fields[path] {
			t.Errorf("%s: %s = %q, want %q", object, path, got[i], fields[path])
		}
	}
}

// expectSelections checks which pods each StatefulSet, Service, disruption budget and network
// policy selects. Objects are named after their pool, with a "-members" suffix for headless
// Services.
func expectSelections(t *testing.T, n namespace, podsByName map[string]string) {
	t.Helper()
	selectors := n.kubectl(t, "get", "statefulsets,pdb,networkpolicies", "-o",
		`jsonpath={range .items[*]}{.metadata.name} {.spec.selector.matchLabels}`+
			`{.spec.podSelector.matchLabels}{"\n"}{end}`)
	selectors += n.kubectl(t, "get", "services", "-o",
		`jsonpath={range .items[*]}{.metadata.name} {.spec.selector}{"\n"}{end}`)

	for line := range strings.Lines(selectors) {
		name, selector, _ := strings.Cut(line, " ")
		var labels map[string]string
		if err := json.Unmarshal([]byte(selector), &labels); err != nil {
			t.Fatalf("failed to parse the selector in %q: %v", line, err)
		}
		var terms []string
		for key, value := range labels {
			terms = append(terms, key+"="+value)
		}

		got := n.kubectl(t, "get", "pods", "-l", strings.Join(terms, ","), "-o",
			"jsonpath={.items[*].metadata.name}")
		if want := podsByName[strings.TrimSuffix(name, "-members")]; got != want {
			t.Errorf("%s selects %q, want %q", strings.TrimSpace(line), got, want)
		}
	}
}
