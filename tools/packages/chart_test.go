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

const (
	currentChart = "../../" + chartFolder
	// withTestPods makes "helm template" render the pods that an installation has for "helm test".
	withTestPods = "--api-versions=v1/Pod"
)

// helmProgram returns the path of Helm. Outside CI, a missing Helm skips the test.
func helmProgram(t *testing.T) string {
	t.Helper()
	const path = "../../.tools/helm"
	if _, err := os.Stat(path); err != nil && os.Getenv("CI") == "" {
		t.Skip("Helm not found: run 'make packages-check' to install it")
	}
	return path
}

// render renders the chart with the given YAML values. On failure it returns Helm's error output.
func render(t *testing.T, values string, flags ...string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), helmProgram(t),
		"template", "any-name", currentChart, "--namespace", "privacy", "--values", "-")
	cmd.Args = append(cmd.Args, flags...)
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
// rejects changes to selectors and volume claims, and renaming objects would orphan the volumes.
func TestChartKeepsTheReleasedObjects(t *testing.T) {
	type object struct {
		Spec struct {
			Selector, Ports any
			PodSelector     any `yaml:"podSelector"`
			ClusterIP       any `yaml:"clusterIP"`
			ServiceName     any `yaml:"serviceName"`
			PodManagement   any `yaml:"podManagementPolicy"`
			Claims          any `yaml:"volumeClaimTemplates"`
			Template        struct {
				Spec struct {
					Containers, Volumes, Affinity any
					SecurityContext               any `yaml:"securityContext"`
					ServiceAccount                any `yaml:"serviceAccountName"`
				}
			}
		}
	}

	manifest, err := render(t, "image: {tag: latest}")
	if err != nil {
		t.Fatalf("helm template: %v\n%s", err, manifest)
	}
	got := objectsOf[object](t, manifest)
	released := objectsOf[object](t, fileAt(t, "216d0fa3", chartFolder+"/consentd.yaml"))

	if !reflect.DeepEqual(got, released) {
		t.Errorf("rendered objects:\n%v\nwant the released objects:\n%v", got, released)
	}
}

func writeTestFile(t *testing.T, path, content string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestChartScalesLearnersAlone checks that no pod template depends on the learner count, so scaling
// learners doesn't restart any replica.
func TestChartScalesLearnersAlone(t *testing.T) {
	type set struct{ Spec struct{ Template any } }
	withLearners := func(number string) map[string]set {
		manifest, err := render(t, "learners: {replicas: "+number+"}")
		if err != nil {
			t.Fatalf("helm template: %v\n%s", err, manifest)
		}
		return objectsOf[set](t, manifest)
	}
	none, one, many := withLearners("0"), withLearners("1"), withLearners("30")

	const voters, learners = "StatefulSet/consentd", "StatefulSet/consentd-learner"
	if !reflect.DeepEqual(none[voters], many[voters]) {
		t.Errorf("voter pod template with 30 learners:\n%v\nwant the same as with none:\n%v",
			many[voters], none[voters])
	}
	if one[learners].Spec.Template == nil || !reflect.DeepEqual(one[learners], many[learners]) {
		t.Errorf("learner pod template with 30 learners:\n%v\nwant it non-nil and the same as "+
			"with 1:\n%v", many[learners], one[learners])
	}
}

// TestChartSetsTheNamespace checks that the output of "helm template" goes to the release's
// namespace, and consentd.yaml to the one that the user passes to kubectl.
func TestChartSetsTheNamespace(t *testing.T) {
	type object struct{ Metadata struct{ Namespace string } }
	rendered, err := render(t,
		readFile(t, "testdata/all-values.yaml")+"certManager: {enabled: true}\nrepair: no-0",
		withTestPods)
	if err != nil {
		t.Fatalf("helm template: %v\n%s", err, rendered)
	}

	for want, manifest := range map[string]string{
		"privacy": rendered, "": readFile(t, currentChart, "consentd.yaml"),
	} {
		for name, got := range objectsOf[object](t, manifest) {
			if got.Metadata.Namespace != want {
				t.Errorf("namespace of %s = %q, want %q", name, got.Metadata.Namespace, want)
			}
		}
	}
}

// TestComponentMatchesTheExample checks that both ways to add a sidecar give the same container.
func TestComponentMatchesTheExample(t *testing.T) {
	type pod struct {
		Sidecars []map[string]any `yaml:"initContainers"`
	}
	type deployment struct {
		Spec struct{ Template struct{ Spec pod } }
	}
	sidecarOf := func(file, name string) map[string]any {
		text := readFile(t, currentChart, file)
		text = strings.ReplaceAll(text, "$(REPLICAS_NAMESPACE)", "privacy")
		return objectsOf[deployment](t, text)["Deployment/"+name].Spec.Template.Spec.Sidecars[0]
	}

	got, want := sidecarOf("sidecar/patch.yaml", "any"), sidecarOf("sidecar.yaml", "shop")
	delete(got, "env") // defines REPLICAS_NAMESPACE
	if !reflect.DeepEqual(got, want) {
		t.Errorf("sidecar of the component:\n%v\nwant the example's:\n%v", got, want)
	}
}

func TestChartValues(t *testing.T) {
	// Both selectors are in the same network policy entry, so a client must match both.
	const clientPods = `- podSelector: matchLabels: consentd-client: "true" namespaceSelector: `

	for _, test := range []struct{ values, want string }{
		{"{}", clientPods + `matchLabels: consentd-client: "true"`},
		{`applicationNamespaces: [shop, "007"]`, clientPods + "matchExpressions: - key: " +
			`kubernetes.io/metadata.name operator: In values: ["shop","007"] ports:`},
		{"image: {repository: 'r.example:5000/c', tag: '1.10'}", `image: "r.example:5000/c:1.10"`},
		{"image: {pullSecrets: [pull]}", `imagePullSecrets: - name: "pull"`},
		{"image: {pullPolicy: Always}", "imagePullPolicy: Always"},
		{
			"{extraVolumes: [{name: own}], extraVolumeMounts: [{name: own, mountPath: /own}]}",
			"- mountPath: /own name: own volumes:",
		},
		{"extraVolumes: [{name: own}]", "- name: own volumeClaimTemplates:"},
		{"repair: consentd-2", "claimName: data-consentd-2"},
		{"replicas: 1", `.svc:7435" - --bootstrap-expect=1`}, // serve would reject --join
		{"replicas: 5", "replicas: 5"},
		{"replicas: 5", `,consentd-4.consentd-members:7433" - --bootstrap-expect=5`},
		{"storage: {size: 1Ti, className: ssd}", `"ssd" resources: requests: storage: 1Ti`},
		{"resources: {limits: {memory: 8Gi}}", "limits: memory: 8Gi"},
		{"spreadOverZones: preferred", "whenUnsatisfiable: ScheduleAnyway"},
		{"spreadOverZones: required", "whenUnsatisfiable: DoNotSchedule"},
		{"updateStrategy: OnDelete", "type: OnDelete"},
		{"joinOnly: true", `- name: CONSENTD_JOIN_ONLY value: "true"`},
		{"holdUpgrade: true", `- name: CONSENTD_HOLD_UPGRADE value: "true"`},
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
		{"{replicas: 1, learners: {replicas: 1}}", `"--join=consentd-0.consentd-members:7433"`},
		{"serviceAccount: {create: true}", `serviceAccountName: "consentd"`},
		{"serviceAccount: {name: own}", `serviceAccountName: "own"`},
		{"podSecurityContext: {runAsUser: null}", "runAsNonRoot: true seccompProfile:"},
		{"affinity: {podAntiAffinity: {}}", "affinity: podAntiAffinity: {} containers:"},
		{"podServices: {enabled: true, type: ClusterIP}", "type: ClusterIP # A replica"},
		{"podMonitor: {enabled: true}", "any: true"},
		{
			"podMonitor: {enabled: true}",
			"action: drop sourceLabels: [__meta_kubernetes_pod_phase] regex: Pending",
		},
		{"{podMonitor: {enabled: true}, fullnameOverride: cmp}", "name: cmp-consentd-sidecar"},
	} {
		manifest, err := render(t, test.values)
		if err != nil || !strings.Contains(strings.Join(strings.Fields(manifest), " "), test.want) {
			t.Errorf("render(%s) error = %v, want a manifest containing %q, got:\n%s",
				test.values, err, test.want, manifest)
		}
		if strings.Contains(manifest, "kind: Secret") {
			t.Errorf("render(%s) contains a Secret, want none because a reinstall would replace it",
				test.values)
		}
	}
}

func TestChartRefusesWrongValues(t *testing.T) {
	for values, want := range map[string]string{
		"replicas: 2":                       "replicas",
		"repair: data-consentd-0":           "unknown replica",
		"image: {pullPolicy: always}":       "pullPolicy",
		"replicaCount: 3":                   "replicaCount",
		"image: {repository: 'consentd:1'}": "repository",
		"storage: {size: 20GB}":             "size",
		"applicationNamespaces: shop":       "applicationNamespaces",
		"secrets: {pseudonymKey: ''}":       "pseudonymKey",
		"backups: {every: 1d}":              "every",
		"backups: {enabled: true}":          "ReadWriteMany",

		"fullnameOverride: My_Name":                    "fullnameOverride",
		"fullnameOverride: " + strings.Repeat("a", 45): "fullnameOverride",
		"podLabels: {version: 1.10}":                   "podLabels",
		"extraEnv: [{name: POD_NAME, value: a}]":       "POD_NAME is already set",
		"serviceAccount: {annotations: {a: b}}":        "serviceAccount.create",
		"podMonitor: {job: replicas}":                  "job",
		"podSecurityContext: null":                     "podSecurityContext",

		"replicas: 0":                            "learners.join",
		"{replicas: 0, learners: {replicas: 2}}": "learners.join",
		"learners: {replicas: 1, join: ['a:1']}": "set replicas to 0",
		"learners: {replicaCount: 1}":            "replicaCount",

		"advertise: a.example.com":       "advertise",
		"advertise: a.example.com:7435":  "same address for all voters",
		"advertise: $(POD_NAMESPACE):1":  "same address for all voters",
		"advertise: $(POD_ADDRESS):7435": "unknown variable $(POD_ADDRESS)",

		"learners: {replicas: 2, advertise: 'a:1'}": "same address for all learners",

		`{replicas: 0, learners: {replicas: 1, join: ['a:1']},
		  backups: {enabled: true, className: nfs}}`: "learners write no backups",
	} {
		if message, err := render(t, values); err == nil || !strings.Contains(message, want) {
			t.Errorf("render(%s) = %v, want an error containing %q; output:\n%s",
				values, err, want, message)
		}
	}
}
