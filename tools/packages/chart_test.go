package main

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"reflect"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// helmProgram returns the path of Helm. Outside CI, a missing Helm skips the test.
func helmProgram(t *testing.T) string {
	t.Helper()
	const path = "../../.tools/helm"
	if _, err := os.Stat(path); err != nil && os.Getenv("CI") == "" {
		t.Skip("Helm is missing: make packages-check provides it")
	}
	return path
}

// render returns the objects of the chart for values in YAML, or Helm's message.
func render(t *testing.T, values string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), helmProgram(t),
		"template", "any-name", "../../"+chartFolder, "--values", "-")
	cmd.Stdin = strings.NewReader(values)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// objectsOf returns the objects of a manifest by kind and name, such as "Service/consentd".
func objectsOf[T any](t *testing.T, manifest string) map[string]T {
	t.Helper()
	objects := map[string]T{}
	documents := yaml.NewDecoder(strings.NewReader(manifest))
	for {
		var document yaml.Node
		if err := documents.Decode(&document); errors.Is(err, io.EOF) {
			return objects
		} else if err != nil {
			t.Fatal(err)
		}

		var object T
		var header struct {
			Kind     string
			Metadata struct{ Name string }
		}
		if err := errors.Join(document.Decode(&header), document.Decode(&object)); err != nil {
			t.Fatal(err)
		}
		objects[header.Kind+"/"+header.Metadata.Name] = object
	}
}

// TestChartKeepsTheReleasedObjects checks that an installation can be upgraded in place. Kubernetes
// refuses other selectors and claims, and other names would leave the volumes behind.
func TestChartKeepsTheReleasedObjects(t *testing.T) {
	manifest, err := render(t, "image: {tag: latest}")
	if err != nil {
		t.Fatal(err, manifest)
	}
	got := objectsOf[any](t, manifest)
	released := objectsOf[any](t, fileAt(t, "216d0fa3", chartFolder+"/consentd.yaml"))

	if len(got) != len(released) {
		t.Errorf("the chart has %d objects, and the release %d", len(got), len(released))
	}
	for name, want := range released {
		mayDiffer := name == "NetworkPolicy/consentd" && got[name] != nil // it admits namespaces
		if !mayDiffer && !reflect.DeepEqual(got[name], want) {
			t.Errorf("%s is\n%v\nand was released as\n%v", name, got[name], want)
		}
	}
}

func TestChartValues(t *testing.T) {
	// In one entry of a network policy, both selectors have to match.
	const clientPods = `- podSelector: matchLabels: consentd-client: "true" namespaceSelector: `

	for _, test := range []struct{ values, want string }{
		{"{}", clientPods + `matchLabels: consentd-client: "true"`},
		{`applicationNamespaces: [shop, "007"]`, clientPods + "matchExpressions: - key: " +
			`kubernetes.io/metadata.name operator: In values: ["shop","007"] ports:`},
		{"image: {repository: 'r.example:5000/c', tag: '1.10'}", "image: r.example:5000/c:1.10"},
		{"image: {pullSecrets: [pull]}", `imagePullSecrets: - name: "pull"`},
		{"replicas: 1", ".svc:7435 - --bootstrap-expect=1"}, // serve would refuse --join
		{"replicas: 5", "replicas: 5"},
		{"replicas: 5", ",consentd-4.consentd-members:7433 - --bootstrap-expect=5"},
		{"storage: {size: 1Ti, className: ssd}", `"ssd" resources: requests: storage: 1Ti`},
		{"resources: {limits: {memory: 8Gi}}", "limits: memory: 8Gi"},
		{"spreadOverZones: preferred", "whenUnsatisfiable: ScheduleAnyway"},
		{"spreadOverZones: required", "whenUnsatisfiable: DoNotSchedule"},
		{"updateStrategy: OnDelete", "type: OnDelete"},
		{"extraArgs: ['--tenant=a: b']", `- "--tenant=a: b"`},
		{"secrets: {pseudonymKey: own}", `name: key secret: secretName: "own"`},
		{"secrets: {tls: own}", `name: tls secret: secretName: "own"`},
		{"secrets: {callers: own}", `name: callers secret: secretName: "own"`},
		{"podMonitor: {enabled: true, labels: {release: stack}}", "release: stack"},
		{"backups: {enabled: true, existingClaim: own}", `claimName: "own"`},
		{"backups: {enabled: true, className: nfs}", "helm.sh/resource-policy: keep"},
		{
			"backups: {enabled: true, className: nfs, every: 30m, keep: 1000000}",
			"--backup-every=30m - --backup-keep=1000000",
		},
	} {
		manifest, err := render(t, test.values)
		if err != nil || !strings.Contains(strings.Join(strings.Fields(manifest), " "), test.want) {
			t.Errorf("%s: %v, and %q is missing in\n%s", test.values, err, test.want, manifest)
		}
		if strings.Contains(manifest, "kind: Secret") {
			t.Errorf("%s: the chart makes a secret, which a reinstall would replace", test.values)
		}
	}
}

func TestChartRefusesWrongValues(t *testing.T) {
	for values, want := range map[string]string{
		"replicas: 2":                       "replicas",
		"replicaCount: 3":                   "replicaCount",
		"image: {repository: 'consentd:1'}": "repository",
		"storage: {size: 20GB}":             "size",
		"applicationNamespaces: shop":       "applicationNamespaces",
		"secrets: {pseudonymKey: ''}":       "pseudonymKey",
		"backups: {every: 1d}":              "every",
		"backups: {enabled: true}":          "ReadWriteMany",
	} {
		if message, err := render(t, values); err == nil || !strings.Contains(message, want) {
			t.Errorf("%s: %v, want an error about %s:\n%s", values, err, want, message)
		}
	}
}
