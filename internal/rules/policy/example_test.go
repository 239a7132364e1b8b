package policy_test

import (
	"errors"
	"fmt"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
)

func ExampleError() {
	_, err := rules.ParsePolicy([]byte(`
purposes:
  newsletter:
    direct_marketing: true
    bases: [legitimate_interest]
    channels: {email: }
    expire_after: 2y
`))
	var bad *policy.Error
	if errors.As(err, &bad) {
		fmt.Println(len(bad.Faults), "faults; the first is on line", bad.Faults[0].Line)
		fmt.Println(bad.Faults[0].Message)
	}
	// Output:
	// 2 faults; the first is on line 5
	// newsletter/email can't be based on legitimate_interest: marketing by email needs consent (Sec. 7(2) no. 2 UWG): remove the basis
}
