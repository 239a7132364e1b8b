package main

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
)

// completions are the files that "consentd completion SHELL" prints.
var completions = []struct{ shell, file string }{
	{"bash", "consentd.bash"},
	{"zsh", "_consentd"},
	{"fish", "consentd.fish"},
}

// manual is the name of the manual page.
const manual = "consentd.1"

// compile builds a reproducible static binary. It disables gRPC's unused trace page, which would
// keep the linker from removing dead methods.
func (r *release) compile(ctx context.Context, target platform, program string) error {
	compiler := cmp.Or(os.Getenv("GO"), "go")
	build := exec.CommandContext(ctx, compiler, "build", "-trimpath", "-buildvcs=false", "-tags",
		"grpcnotrace", "-ldflags", "-s -w -X main.version="+r.version+" -X main.commit="+r.commit,
		"-o", r.binary(target, program), "./cmd/"+program)
	build.Dir = r.root
	build.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+target.os, "GOARCH="+target.arch,
		"GOFLAGS=", "GOWORK=off", "GOEXPERIMENT=", "GOAMD64=v1", "GOARM64=v8.0")
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build for %s: %w\n%s", target, err, out)
	}
	return nil
}

// describe runs consentd to generate the shell completions and the man page.
func (r *release) describe(ctx context.Context) error {
	here := platform{runtime.GOOS, runtime.GOARCH}
	if err := r.compile(ctx, here, "consentd"); err != nil {
		return err
	}
	ask := func(args ...string) ([]byte, error) {
		return outputOf(ctx, r.binary(here, "consentd"), args)
	}

	for _, completion := range completions {
		script, err := ask("completion", completion.shell)
		if err != nil {
			return err
		}
		file := filepath.Join(r.scratch, completion.file)
		if err := os.WriteFile(file, script, 0o644); err != nil {
			return err
		}
	}

	var page bytes.Buffer
	fmt.Fprintf(&page, ".TH CONSENTD 1 %s \"consentd %s\"\n.SH NAME\nconsentd \\- "+
		"a consent service and its command line\n", r.time.Format("2006-01-02"), r.plainVersion())
	if err := writeManual(&page, ask); err != nil {
		return err
	}

	// The gzip header has no name or timestamp, for reproducibility.
	var small bytes.Buffer
	compressed := gzip.NewWriter(&small)
	_, err := compressed.Write(page.Bytes())
	return errors.Join(
		err, compressed.Close(),
		os.WriteFile(filepath.Join(r.scratch, manual), page.Bytes(), 0o644),
		os.WriteFile(filepath.Join(r.scratch, manual+".gz"), small.Bytes(), 0o644),
	)
}

// outputOf runs consentd, ignoring any local configuration, and returns its output. Empty output is
// an error.
func outputOf(ctx context.Context, program string, args []string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = []string{}
	cmd.Stderr = &stderr

	out, err := cmd.Output()
	switch command := strings.Join(args, " "); {
	case err != nil:
		return nil, fmt.Errorf("consentd %s: %w %s", command, err, &stderr)
	case len(out) == 0:
		return nil, fmt.Errorf("consentd %s: no output %s", command, &stderr)
	default:
		return out, nil
	}
}

var (
	// commandList matches the groups of subcommands, between a command's usage and its flags.
	commandList = regexp.MustCompile(`(?s) \[command\]\n\n(.*?)\nFlags:`)
	commandName = regexp.MustCompile(`(?m)^  ([a-z-]+) `)
	roff        = strings.NewReplacer(`\`, `\e`, "-", `\-`, "\n.", "\n\\&.", "\n'", "\n\\&'")
)

// writeManual writes the help text for a command and each of its subcommands as man page sections.
func writeManual(page *bytes.Buffer, ask func(...string) ([]byte, error), command ...string) error {
	help, err := ask(append(command, "--help")...)
	if err != nil {
		return err
	}
	title := strings.ToUpper(strings.Join(append([]string{"consentd"}, command...), " "))
	fmt.Fprintf(page, ".SH %s\n.nf\n%s.fi\n", title, roff.Replace(string(help)))
	list := commandList.FindSubmatch(help)
	if list == nil {
		return nil
	}
	for _, name := range commandName.FindAllSubmatch(list[1], -1) {
		if sub := string(name[1]); sub != "help" && sub != "completion" {
			if err := writeManual(page, ask, append(slices.Clone(command), sub)...); err != nil {
				return err
			}
		}
	}
	return nil
}
