package transport_test

import (
	"context"
	"fmt"

	"github.com/consentd/consentd/server/transport"
)

// Listen rejects addresses that are reachable from other machines, unless they are explicitly
// allowed.
func ExampleListen() {
	_, err := transport.Listen(context.Background(), "0.0.0.0:0", transport.ListenOptions{})
	fmt.Println(err)
	// Output:
	// listening on 0.0.0.0:0: other machines can reach this address, so it requires authentication and TLS: listen on 127.0.0.1, [::1] or a unix socket, or allow it explicitly
}
