package root

import (
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/sidecarcmd"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
)

func TestMain(m *testing.M) { clitest.Main(m, Main, Run) }

// TestSettingsPrecedence checks that the environment overrides the file, and a flag overrides both.
func TestSettingsPrecedence(t *testing.T) {
	file := clitest.WriteFile(t, "consentd.yaml", "addr: file:1\ntenant: file\ntimeout: 3s\n")
	environment := []string{"CONSENTD_ADDR=env:1", "CONSENTD_TENANT=env",
		"CONSENTD_SERVICE_HOST=ours to ignore", "PATH=/bin"}
	tests := []struct {
		name    string
		args    []string
		env     []string
		addr    string
		tenant  string
		timeout time.Duration
	}{
		{"nothing", nil, nil, cli.DefaultAddr, "default", 10 * time.Second},
		{"file", []string{"--config", file}, nil, "file:1", "file", 3 * time.Second},
		{
			"file from the environment", nil, []string{"CONSENTD_CONFIG=" + file}, "file:1", "file",
			3 * time.Second,
		},
		{
			"file and environment", []string{"--config", file}, environment, "env:1", "env",
			3 * time.Second,
		},
		{
			"all three", []string{"--config", file, "--addr", "flag:1"}, environment, "flag:1",
			"env", 3 * time.Second,
		},
		{
			"a flag that repeats the default", []string{"--config", file, "--addr",
				cli.DefaultAddr},
			environment, cli.DefaultAddr, "env", 3 * time.Second,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			c, _ := loadSettings(t, append([]string{"subject"}, tt.args...), tt.env)
			if c.Addr != tt.addr || c.Tenant() != tt.tenant || c.Timeout != tt.timeout {
				t.Errorf("got addr %s, tenant %s, timeout %s; want %s, %s, %s",
					c.Addr, c.Tenant(), c.Timeout, tt.addr, tt.tenant, tt.timeout)
			}
		})
	}
}

func TestSettingsKeepTheirSpelling(t *testing.T) {
	for _, name := range []string{"0010", "2.10", "1e3", "0x1f", "1_000", "2024-01-02"} {
		for _, text := range []string{"tenant: " + name, "addr: &a " + name + "\ntenant: *a"} {
			file := clitest.WriteFile(t, "consentd.yaml", text+"\ntimeout:\n")
			c, _ := loadSettings(t, []string{"subject", "--config", file}, nil)
			if c.Tenant() != name {
				t.Errorf("Tenant() with %q = %s, want %s", text, c.Tenant(), name)
			}
		}
	}
}

// loadSettings applies the settings without running the command.
func loadSettings(t *testing.T, args, env []string) (*cli.Context, *cobra.Command) {
	t.Helper()
	c := &cli.Context{Process: cli.Process{
		Environ: func() []string { return env }, Stderr: t.Output(),
	}}
	root := NewCommand(c)
	cmd, rest, err := root.Find(args)
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.ParseFlags(rest); err != nil {
		t.Fatal(err)
	}
	if err := root.PersistentPreRunE(cmd, nil); err != nil {
		t.Fatal(err)
	}
	return c, cmd
}

func TestSettingsOfServe(t *testing.T) {
	file := clitest.WriteFile(t, "consentd.yaml",
		"data_dir: /var/lib/consentd\nlisten:\n  - 127.0.0.1:1\n  - unix:///run/a.sock\npprof: "+
			"true\nmax_staleness: 500ms\npolicy:\n")
	_, cmd := loadSettings(
		t, []string{"serve", "--config", file}, []string{"CONSENTD_MAX_STALENESS=750ms"},
	)
	got := map[string]string{}
	for _, name := range []string{"data-dir", "listen", "pprof", "max-staleness", "policy"} {
		got[name] = cmd.Flags().Lookup(name).Value.String()
	}
	want := map[string]string{
		"data-dir": "/var/lib/consentd", "listen": "[127.0.0.1:1,unix:///run/a.sock]",
		"pprof": "true", "max-staleness": "750ms", "policy": "",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("flag values mismatch (-want +got):\n%s", diff)
	}
	_, cmd = loadSettings(
		t, []string{"serve", "--config", file},
		[]string{"CONSENTD_LISTEN=127.0.0.1:2,unix:///run/b.sock"},
	)
	listen := cmd.Flags().Lookup("listen").Value.String()
	if listen != "[127.0.0.1:2,unix:///run/b.sock]" {
		t.Errorf("--listen = %s, want both addresses from CONSENTD_LISTEN", listen)
	}
}

func TestSettingsOfSidecar(t *testing.T) {
	file := clitest.WriteFile(t, "sidecar.yaml",
		"upstream:\n  - n1:7433\n  - n2:7433\ncache_size: 1GiB\ndata_dir: of serve\n")
	_, cmd := loadSettings(
		t, []string{"sidecar", "--config", file}, []string{"CONSENTD_TENANTS=shop,blog"},
	)
	got := map[string]string{}
	for _, name := range []string{"upstream", "cache-size", "tenants"} {
		got[name] = cmd.Flags().Lookup(name).Value.String()
	}
	want := map[string]string{
		"upstream": "[n1:7433,n2:7433]", "cache-size": "1GiB", "tenants": "[shop,blog]",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("flag values mismatch (-want +got):\n%s", diff)
	}
	_, cmd = loadSettings(
		t, []string{"sidecar", "--config", file}, []string{"CONSENTD_UPSTREAM=n3:7433"},
	)
	if got := cmd.Flags().Lookup("upstream").Value.String(); got != "[n3:7433]" {
		t.Errorf("--upstream = %s, want [n3:7433] from CONSENTD_UPSTREAM", got)
	}
}

// TestFlagOnlyFlagsIgnoreSettings checks that settings don't apply to flags of "bench" and "caller
// add" that share a setting's name but have a different meaning.
func TestFlagOnlyFlagsIgnoreSettings(t *testing.T) {
	env := []string{"CONSENTD_CALLERS=callers.yaml", "CONSENTD_TENANTS=shop"}
	for _, tt := range []struct{ command, flag, want string }{
		{"bench", "callers", "0"}, {"caller add", "tenants", "[]"},
		{"caller add", "callers", "callers.yaml"}, {"sidecar", "tenants", "[shop]"},
	} {
		_, cmd := loadSettings(t, strings.Fields(tt.command), env)
		if got := cmd.Flags().Lookup(tt.flag).Value.String(); got != tt.want {
			t.Errorf("%s --%s = %s, want %s", tt.command, tt.flag, got, tt.want)
		}
	}
}

func TestSettingsRefused(t *testing.T) {
	tests := []struct {
		name, file string
		env        []string
		want       string
	}{
		{"two documents", "---\naddr: x:1\n---\ntenant: shop\n", nil, "a second document"},
		{"a misspelt key", "adr: x:1\n", nil, `unknown setting "adr"`},
		{"a nested key", "serve:\n  listen: x:1\n", nil, `unknown setting "serve.listen"`},
		{"an empty mapping", "addr: {}\n", nil, "got a mapping"},
		{"a setting of one call", "dry_run: true\n", nil, `unknown setting "dry_run"`},
		{"a file in a file", "config: other.yaml\n", nil, `unknown setting "config"`},
		{"no YAML", "addr: [\n", nil, "failed to read"},
		{"twice", "addr: x:1\naddr: y:1\n", nil, "failed to read"},
		{"a list for one value", "addr: [x:1, y:1]\n", nil, "got the list"},
		{"no duration", "timeout: soon\n", nil, `timeout: invalid duration "soon"`},
		{"no format", "output: xml\n", nil, "output"},
		{
			"a value of the environment", "", []string{"CONSENTD_TIMEOUT=soon"},
			`CONSENTD_TIMEOUT: invalid duration "soon"`,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			args := []string{
				"subject", "show", "anna", "--config",
				clitest.WriteFile(t, "consentd.yaml", tt.file),
			}
			got := clitest.Call{Args: args, Env: tt.env}.Run(t)
			if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, tt.want) {
				t.Errorf("exit code = %d, want %d; stderr = %q, want it to contain %q",
					got.Code, cli.ExitUsage, got.Stderr, tt.want)
			}
		})
	}
	args := []string{"serve", "--config", clitest.WriteFile(t, "consentd.yaml",
		"raft_listen: 127.0.0.1:0\njoin: []\n"), "--data-dir", t.TempDir()}
	if got := clitest.Run(t, args...); got.Code != cli.ExitUsage ||
		!strings.Contains(got.Stderr, "join: the list is empty") {
		t.Errorf("serve with an empty join list = %+v, want a usage error about the empty list",
			got)
	}
	if got := clitest.Run(
		t, "subject", "show", "anna", "--config", "nowhere.yaml",
	); got.Code != cli.ExitUsage {
		t.Errorf("exit code with a missing config file = %d, want ExitUsage", got.Code)
	}
}

// TestMisspeltVariables expects a warning for each environment variable that resembles a setting,
// except for variables injected by Kubernetes.
func TestMisspeltVariables(t *testing.T) {
	tests := []struct{ variable, meant string }{
		{"CONSENTD_ADRR=127.0.0.1:1", "CONSENTD_ADDR"},
		{"CONSENTD_LISTENS=127.0.0.1:1", "CONSENTD_LISTEN"},
		{"CONSENTD_DATADIR=/data", "CONSENTD_DATA_DIR"},
		{"CONSENTD_POLICY_FILE=policy.yaml", "CONSENTD_POLICY"},
		{"CONSENTD_addr=127.0.0.1:1", "CONSENTD_ADDR"},

		{"CONSENTD_TENANT=shop", ""},
		{"CONSENTD_BUILD_HOST=ci-7", ""},
		{"CONSENTED_ADDR=127.0.0.1:1", ""},
		{"CONSENTD_SERVICE_HOST=10.0.0.1", ""},
		{"CONSENTD_SERVICE_PORT=7433", ""},
		{"CONSENTD_SERVICE_PORT_GRPC=7433", ""},
		{"CONSENTD_PORT=tcp://10.0.0.1:7433", ""},
		{"CONSENTD_PORT_7433_TCP=tcp://10.0.0.1:7433", ""},
		{"CONSENTD_PORT_7433_TCP_PROTO=tcp", ""},
		{"CONSENTD_PORT_7433_TCP_ADDR=10.0.0.1", ""},
		{"CONSENTD_PEERS_SERVICE_HOST=10.0.0.1", ""},
		{"CONSENTD_JOIN_PORT=tcp://10.0.0.1:7435", ""},
	}
	for _, tt := range tests {
		t.Run(tt.variable, func(t *testing.T) {
			got := clitest.Call{
				Args: []string{"policy", "validate", clitest.ShopPolicy},
				Env:  []string{tt.variable},
			}.Run(t)
			if got.Code != cli.ExitDone {
				t.Fatalf("policy validate = %+v, want success", got)
			}
			if tt.meant == "" && got.Stderr != "" ||
				tt.meant != "" && !strings.Contains(got.Stderr, "did you mean "+tt.meant+"?") {
				t.Errorf("stderr = %q, want the suggestion %q (or no output if that is empty)",
					got.Stderr, tt.meant)
			}
		})
	}
}

// TestSidecarTakesSharedSettings checks that consentd and consentd-sidecar can share a config file.
func TestSidecarTakesSharedSettings(t *testing.T) {
	c := &cli.Context{}
	own, all := cli.SettingNames(sidecarcmd.NewRoot(c)), cli.SettingNames(NewCommand(c))
	if diff := cmp.Diff(all, own); diff != "" {
		t.Errorf("SettingNames() mismatch (-consentd +consentd-sidecar):\n%s", diff)
	}
}
