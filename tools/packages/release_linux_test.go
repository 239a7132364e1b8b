//go:build extra

package main

import (
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"go.yaml.in/yaml/v3"
	"golang.org/x/crypto/bcrypt"
)

// workflowStep is a step of a job in a GitHub workflow.
type workflowStep struct {
	ID, Uses, Run string
	With          map[string]string
}

func releaseSteps(t *testing.T, job string) []workflowStep {
	t.Helper()
	var workflow struct {
		Jobs map[string]struct{ Steps []workflowStep }
	}
	text := readFile(t, "../../.github/workflows/release.yml")
	if err := yaml.Unmarshal([]byte(text), &workflow); err != nil {
		t.Fatal(err)
	}
	return workflow.Jobs[job].Steps
}

func releaseScript(t *testing.T, job, id string) string {
	t.Helper()
	for _, step := range releaseSteps(t, job) {
		if step.ID == id {
			return step.Run
		}
	}
	t.Fatalf("the job %s of release.yml has no step %s", job, id)
	return ""
}

// TestReleaseWorkflow runs the workflow's build and push commands unchanged, against a registry
// with TLS and a password. It then pulls the images and the chart.
func TestReleaseWorkflow(t *testing.T) {
	version := regexp.MustCompile(`(?m)^NEXT = (.*)`).FindStringSubmatch(
		readFile(t, "../../Makefile"))[1]

	// No other test uses this address, so the port is free.
	ip := fmt.Sprintf("127.252.%d.%d", os.Getpid()>>8%256, 1+os.Getpid()%254)
	registry := ip + ":26300/some-owner"
	github := []string{
		"REGISTRY_HOST=" + ip + ":26300", "GITHUB_REPOSITORY_OWNER=Some-Owner",
		"GITHUB_REF_NAME=v" + version,
	}

	builder := runner{copySources(t), slices.Concat(os.Environ(), github)}
	builder.run(t, "export PLATFORMS=linux/amd64,linux/arm64\n"+releaseScript(t, "build", "packages"))

	// The publishing job has the built files, but no checkout.
	publisher := startRegistry(t, ip, github)
	if err := os.Rename(builder.dir+"/dist", publisher.dir+"/dist"); err != nil {
		t.Fatal(err)
	}
	for range 2 { // a job that fails later is run again
		publisher.run(t, ": >$GITHUB_OUTPUT\n"+releaseScript(t, "publish", "push"))
	}

	attested := attestedDigests(t, readFile(t, publisher.dir, "outputs"))
	for _, name := range append([]string{"charts/consentd"}, programs...) {
		name = registry + "/" + name
		want := publisher.run(t, "skopeo inspect --raw docker://"+name+":"+version+
			" >manifest; skopeo manifest-digest manifest")
		if attested[name] != want {
			t.Errorf("attested digest of %s = %q, want %q", name, attested[name], want)
		}
	}

	for _, program := range programs {
		pullImage(t, publisher, registry, program, version)
	}

	pullChart := commands(t, readFile(t, currentChart, "operations.md"), "Install a published", 0)
	publisher.run(t, "version="+version+
		regexp.MustCompile(`registry=\S+`).ReplaceAllLiteralString(pullChart, "registry="+registry))

	const printImage = ` | sed -n 's/^ *image: "\(.*\)"/\1/p'`
	for chart, want := range map[string]string{
		"consentd-cluster/chart":                registry + "/consentd:" + version,
		filepath.Join(builder.dir, chartFolder): "consentd:" + version,
	} {
		if got := publisher.run(t, "helm template consentd "+chart+printImage); got != want {
			t.Errorf("default image of %s = %q, want %q", chart, got, want)
		}
	}
}

// attestedDigests returns the digests that the workflow attests in the registry, by name. outputs
// has the push step's KEY=VALUE lines.
func attestedDigests(t *testing.T, outputs string) map[string]string {
	t.Helper()
	var pairs []string
	for line := range strings.FieldsSeq(outputs) {
		key, value, _ := strings.Cut(line, "=")
		pairs = append(pairs, "${{ steps.push.outputs."+key+" }}", value)
	}
	expand := strings.NewReplacer(pairs...).Replace

	digests := map[string]string{}
	for _, step := range releaseSteps(t, "publish") {
		if step.With["push-to-registry"] == "true" {
			digests[expand(step.With["subject-name"])] = expand(step.With["subject-digest"])
		}
	}
	return digests
}

// pullImage pulls a program for each architecture, and runs it if this machine can.
func pullImage(t *testing.T, r runner, registry, program, version string) {
	t.Helper()
	for _, arch := range []string{"amd64", "arm64"} {
		build := r.run(t, fmt.Sprintf(`
			skopeo --override-arch %[1]s copy --quiet docker://%[2]s/%[3]s:%[4]s dir:image
			tar -xzf image/$(jq -r '.layers[0].digest[7:]' image/manifest.json) usr/bin/%[3]s
			grep -ao 'build.GOARCH=.*' usr/bin/%[3]s`, arch, registry, program, version))
		if !strings.HasSuffix(build, "="+arch) {
			t.Errorf("%s for %s has the setting %q, want that architecture", program, arch, build)
		}

		if arch == runtime.GOARCH {
			if got := r.run(t, "usr/bin/"+program+" --version"); !strings.Contains(got, version) {
				t.Errorf("%s --version = %q, want %s", program, got, version)
			}
		}
	}
}

// TestPublishingJobHasNoCheckout guards the only job that may sign and write.
func TestPublishingJobHasNoCheckout(t *testing.T) {
	allowed := []string{"", "actions/download-artifact", "actions/attest-build-provenance"}
	for _, step := range releaseSteps(t, "publish") {
		if action, _, _ := strings.Cut(step.Uses, "@"); !slices.Contains(allowed, action) {
			t.Errorf("the publishing job uses %s, want only %q", action, allowed[1:])
		}
	}
}

// runner runs scripts as a job of the workflow does.
type runner struct {
	dir string
	env []string
}

func (r runner) command(t *testing.T, script string) *exec.Cmd {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-eo", "pipefail", "-c", script)
	cmd.Dir, cmd.Env, cmd.Stderr = r.dir, r.env, t.Output()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

func (r runner) run(t *testing.T, script string) string {
	t.Helper()
	out, err := r.command(t, script).Output()
	if err != nil {
		t.Fatalf("script failed: %v\n%s\noutput:\n%s", err, script, out)
	}
	return strings.TrimSpace(string(out))
}

const registryConfig = `
version: 0.1
log: {level: error, accesslog: {disabled: true}}
storage: {filesystem: {rootdirectory: storage}}
auth: {htpasswd: {realm: test, path: passwords}}
http: {tls: {certificate: registry.pem, key: registry.key}}
`

// startRegistry starts a registry at env's REGISTRY_HOST, and returns a runner that trusts it and
// has its password. That runner has none of the user's settings or credentials.
func startRegistry(t *testing.T, ip string, env []string) runner {
	t.Helper()
	for _, program := range []string{"docker-registry", "skopeo", "helm", "jq"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Fatalf("%s is missing: install it, as .ci/run extra does", program)
		}
	}

	dir, password := t.TempDir(), rand.Text()
	r := runner{dir, append([]string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "XDG_RUNTIME_DIR=" + dir,
		"SSL_CERT_FILE=" + dir + "/ca.pem",
		"GITHUB_ACTOR=releaser", "GH_TOKEN=" + password, "GITHUB_OUTPUT=" + dir + "/outputs",
	}, env...)}

	hash, err := bcrypt.GenerateFromPassword([]byte(password), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	writeTestFile(t, dir+"/passwords", "releaser:"+string(hash))
	writeTestFile(t, dir+"/registry.yml", registryConfig)
	r.run(t, certificateRecipe(t)+"new_ca ca test; new_cert ca registry IP:"+ip)

	server := r.command(t, "REGISTRY_HTTP_ADDR=$REGISTRY_HOST exec docker-registry serve registry.yml")
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Wait() }) // killed when the test's context is canceled
	r.run(t, "curl -sf --cacert ca.pem --retry 60 --retry-delay 1 --retry-connrefused "+
		"https://$REGISTRY_HOST/")
	return r
}
