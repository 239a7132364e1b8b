package sidecarcmd

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testca"
)

const deploy = "../../../../deploy/"

// TestDeployedSidecars validates the example sidecar configurations in the deploy directory.
func TestDeployedSidecars(t *testing.T) {
	for name, of := range map[string]struct {
		listen []string
		args   []string
	}{
		"systemd": {[]string{"unix:///run/consentd-sidecar/consentd.sock"},
			append(unitArgs(t), "--config", deploy+"systemd/sidecar.yaml")},
		"kubernetes": {[]string{"unix:///run/consentd/consentd.sock", "127.0.0.1:7433"},
			manifestArgs(t)},
	} {
		t.Run(name, func(t *testing.T) {
			s := &sidecarConfig{}
			cmd := &cobra.Command{Use: "sidecar", Run: func(*cobra.Command, []string) {}}
			s.add(cmd)
			c := &cli.Context{Process: cli.Process{Environ: func() []string { return nil }}}
			c.Prepare(cmd)
			cmd.SetArgs(of.args)
			if err := cmd.Execute(); err != nil {
				t.Fatal(err)
			}
			if err := s.validate(); err != nil {
				t.Error(err)
			}
			if s.ca == "" || s.tokenFile == "" {
				t.Errorf("sidecar config = %+v, want a CA and a token file", s)
			}
			s.ca = testca.New(t).Issue(t, "consentd-1").CA
			s.tokenFile = clitest.WriteFile(t, "sidecar.token", "cd_"+strings.Repeat("a", 43))
			conn, err := s.connect(cli.Version{})
			if err != nil {
				t.Fatal(err)
			}
			conn.Close()
			if s.cacheSize != 0 || !slices.Equal(s.endpoints.Listen, of.listen) {
				t.Errorf("sidecar config = %+v, want the default cache size and listen "+
					"addresses %q", s, of.listen)
			}
		})
	}
}

// unitArgs returns the arguments in the systemd unit, without --config.
func unitArgs(t *testing.T) []string {
	t.Helper()
	text, err := os.ReadFile(deploy + "systemd/consentd-sidecar.service")
	if err != nil {
		t.Fatal(err)
	}
	start := regexp.MustCompile(`(?m)^ExecStart=/usr/bin/consentd-sidecar --config \S+ (.*)$`)
	return strings.Fields(string(start.FindSubmatch(text)[1]))
}

// manifestArgs returns the sidecar's arguments from the Kubernetes manifest.
func manifestArgs(t *testing.T) []string {
	t.Helper()
	text, err := os.ReadFile(deploy + "kubernetes/sidecar.yaml")
	if err != nil {
		t.Fatal(err)
	}
	for document := range strings.SplitSeq(string(text), "\n---\n") {
		var object struct {
			Spec struct {
				Template struct {
					Spec struct {
						InitContainers []struct{ Args []string } `yaml:"initContainers"`
					}
				}
			}
		}
		if err := yaml.Unmarshal([]byte(document), &object); err != nil {
			t.Fatal(err)
		}
		if containers := object.Spec.Template.Spec.InitContainers; len(containers) > 0 {
			return containers[0].Args
		}
	}
	t.Fatal("no sidecar container found in kubernetes/sidecar.yaml")
	return nil
}
