// Package browser tests the console in a real Chromium against a real consentd. It is a separate
// module, so that consentd's users don't depend on the browser driver.
package browser

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/consentd/consentd/internal/test/testwait"
)

// chromium is the browser context shared by all tests, or nil if Chromium isn't installed.
var chromium context.Context

// skipWithoutChromium skips the test if Chromium isn't installed.
func skipWithoutChromium(t *testing.T) {
	t.Helper()
	if chromium == nil {
		t.Skip("Chromium isn't installed. On Debian: apt-get install chromium")
	}
}

func TestMain(m *testing.M) { os.Exit(runTests(m)) }

// runTests starts the browser with a new profile, and removes both after the tests.
func runTests(m *testing.M) int {
	ctx, remove := chromedp.NewExecAllocator(context.Background(),
		chromedp.Headless, chromedp.DisableGPU, chromedp.NoFirstRun,
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-sync", true),
		chromedp.Flag("disable-background-networking", true),
		chromedp.Flag("disable-component-update", true))
	defer remove()
	ctx, stop := chromedp.NewContext(ctx)
	defer stop()
	err := chromedp.Do(ctx)
	maySkip := errors.Is(err, exec.ErrNotFound) && os.Getenv("CI") == ""
	if err != nil && !maySkip {
		fmt.Fprintln(os.Stderr, "Chromium can't be started:", err)
		return 1
	}
	if err == nil {
		chromium = ctx
	}
	return m.Run()
}

// tab is a browser tab. It shares cookies only with tabs opened from it.
type tab struct {
	t   *testing.T
	ctx context.Context
}

// newTab opens a tab in a new profile. The test fails if the browser logs a page error.
func newTab(t *testing.T) *tab {
	t.Helper()
	return openTab(chromium, t, chromedp.WithNewBrowserContext())
}

// another opens a second tab with the same cookies.
func (b *tab) another() *tab { return openTab(b.ctx, b.t) }

func openTab(parent context.Context, t *testing.T, options ...chromedp.ContextOption) *tab {
	t.Helper()
	ctx, stop := chromedp.NewContext(parent, options...)
	b := &tab{t, ctx}
	messages, read := chromedp.Console(ctx), make(chan struct{})
	go func() {
		defer close(read)
		for m, err := range messages {
			if err != nil {
				return
			}
			// Ignore load failures of pages, which the browser also logs for intentional error
			// pages and when the console is stopped.
			isPage := !strings.Contains(m.URL, "/assets/")
			if !isPage || !strings.HasPrefix(m.Text, "Failed to load resource") {
				t.Errorf("unexpected browser console message: %s (%s)", m.Text, m.URL)
			}
		}
	}()
	t.Cleanup(func() {
		stop()
		<-read
	})
	// Emulate focus, because a background window doesn't render focus indicators.
	call(b, emulation.SetFocusEmulationEnabled, emulation.SetFocusEmulationEnabledParams{Enabled: true})
	b.resize(1280, 800)
	return b
}

// call sends a DevTools protocol command that returns no result.
func call[P any](b *tab, command cdp.Command[P, cdp.Empty], params P) {
	b.t.Helper()
	if _, err := chromedp.Call(b.ctx, command, params); err != nil {
		b.t.Fatal(err)
	}
}

func (b *tab) resize(width, height int64) {
	b.t.Helper()
	call(b, emulation.SetDeviceMetricsOverride, emulation.SetDeviceMetricsOverrideParams{
		Width: width, Height: height, DeviceScaleFactor: 1, Mobile: width < 500,
	})
}

// print switches the page to the print media type.
func (b *tab) print() {
	b.t.Helper()
	call(b, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Media: "print"})
}

func (b *tab) disableScripts() {
	b.t.Helper()
	call(b, emulation.SetScriptExecutionDisabled,
		emulation.SetScriptExecutionDisabledParams{Value: true})
}

const pageTimeout = time.Minute

// do runs actions that don't navigate away from the page.
func (b *tab) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, pageTimeout)
	defer cancel()
	if err := chromedp.Do(ctx, steps...); err != nil {
		b.t.Fatalf("browser action failed: %v; page text:\n%s", err, b.text())
	}
}

// follow runs actions that trigger a navigation, waits for the new page, and returns its HTTP
// status.
func (b *tab) follow(steps ...chromedp.Action[chromedp.Void]) (status int64) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, pageTimeout)
	defer cancel()
	reply, err := chromedp.RunResponse(ctx, steps...)
	if err != nil {
		b.t.Fatalf("navigation failed: %v; page text:\n%s", err, b.text())
	}
	return reply.Status
}

func (b *tab) visit(address string) (status int64) {
	b.t.Helper()
	return b.follow(chromedp.Navigate(address))
}

// click clicks an element that triggers a navigation, and returns the new page's HTTP status.
func (b *tab) click(selector string) (status int64) {
	b.t.Helper()
	return b.follow(chromedp.Click(chromedp.CSS(selector)))
}

// enter pastes text into a field, because simulated typing takes a second on a busy machine.
func (b *tab) enter(selector, text string) {
	b.t.Helper()
	b.do(chromedp.Focus(chromedp.CSS(selector)))
	call(b, input.InsertText, input.InsertTextParams{Text: text})
}

// reach presses Tab until the selected element has focus, and checks that the focus indicator is
// visible at each step.
func (b *tab) reach(selector string) {
	b.t.Helper()
	const focus = `(() => {
		const e = document.activeElement, style = getComputedStyle(e);
		const seen = style.outlineStyle !== "none" && style.outlineWidth !== "0px";
		return seen || e === document.body ? "" : e.outerHTML;
	})()`
	for range 60 {
		if hidden := ask[string](b, focus); hidden != "" {
			b.t.Errorf("focused element has no visible outline: %s", hidden)
		}
		if ask[bool](b, fmt.Sprintf("document.activeElement.matches(%q)", selector)) {
			return
		}
		b.do(chromedp.KeyEvent(kb.Tab))
	}
	b.t.Fatalf("element %s is not reachable with the Tab key", selector)
}

// wait polls until a JavaScript expression is true. It ignores evaluation errors, which occur
// during navigation.
func (b *tab) wait(condition string) {
	b.t.Helper()
	testwait.For(b.t, condition, func() bool {
		isTrue, err := chromedp.Run(b.ctx, chromedp.Evaluate[bool](condition))
		return err == nil && isTrue
	})
}

// ask evaluates a JavaScript expression in the page. It works even if scripts are disabled.
func ask[T any](b *tab, expression string) T {
	b.t.Helper()
	value, err := chromedp.Run(b.ctx, chromedp.Evaluate[T](expression))
	if err != nil {
		b.t.Fatal(err)
	}
	return value
}

// text returns the page's visible text, excluding the menu and the footer.
func (b *tab) text() string {
	b.t.Helper()
	return ask[string](b, `(document.querySelector("main") ?? document.body).innerText`)
}

func (b *tab) mustSay(texts ...string) {
	b.t.Helper()
	page := b.text()
	for _, text := range texts {
		if !strings.Contains(page, text) {
			b.t.Errorf("page %s doesn't contain %q:\n%s",
				ask[string](b, "location.pathname"), text, page)
		}
	}
}
