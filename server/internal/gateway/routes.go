package gateway

import (
	"log/slog"
	"maps"
	"net/http"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/openapi"
	"github.com/consentd/consentd/server/transport"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// route serves one HTTP method of one path, with either a gRPC method or a built-in page.
type route struct {
	method transport.Method
	page   http.HandlerFunc // nil for a gRPC method
}

// routeTable indexes the routes by path and HTTP method.
type routeTable map[string]map[string]route

// newRoutes builds the route table from the proto annotations.
func newRoutes() (routeTable, error) {
	files := []protoreflect.FileDescriptor{
		consentv1.File_consent_v1_permission_service_proto,
		consentv1.File_consent_v1_record_service_proto,
		consentv1.File_consent_v1_policy_service_proto,
		consentv1.File_consent_v1_cluster_service_proto,
		consentv1.File_consent_v1_caller_service_proto,
	}

	routes := routeTable{}
	for _, file := range files {
		methods := file.Services().Get(0).Methods()
		for i := range methods.Len() {
			if err := routes.addMethod(methods.Get(i)); err != nil {
				return nil, err
			}
		}
	}
	return routes, nil
}

func (t routeTable) addMethod(descriptor protoreflect.MethodDescriptor) error {
	method, err := transport.MethodOf(descriptor)
	if err != nil {
		return err
	}

	httpMethod, path := RouteOf(descriptor)
	if t[path] == nil {
		t[path] = map[string]route{}
	}
	t[path][httpMethod] = route{method: method}
	return nil
}

// RouteOf returns the HTTP method and the path of a gRPC method, from its annotation.
func RouteOf(descriptor protoreflect.MethodDescriptor) (httpMethod, path string) {
	rule, _ := proto.GetExtension(descriptor.Options(), annotations.E_Http).(*annotations.HttpRule)
	switch {
	case rule.GetGet() != "":
		return http.MethodGet, rule.GetGet()
	case rule.GetPut() != "":
		return http.MethodPut, rule.GetPut()
	default:
		return http.MethodPost, rule.GetPost()
	}
}

func (t routeTable) addPage(path string, page http.HandlerFunc) {
	t[path] = map[string]route{http.MethodGet: {page: page}, http.MethodHead: {page: page}}
}

// ServeHTTP implements http.Handler.
func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer g.abortOnPanic(r)

	header := w.Header()
	header.Set("Cache-Control", "no-store")
	header.Set("X-Content-Type-Options", "nosniff")
	closeIfExpired(r.Context(), header)

	// Forward-auth requests carry the visitor's method and headers, so they bypass the method and
	// origin checks below.
	if r.URL.Path == ForwardAuthPath {
		g.serveForwardAuth(w, r)
		return
	}
	if strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc") {
		refuseGRPC(header)
		return
	}

	isAllowedSite, err := g.guard.check(r)
	if err != nil {
		g.reject(w, r, err)
		return
	}
	if isAllowedSite {
		allowCrossOrigin(header, r)
		if r.Method == http.MethodOptions {
			w.WriteHeader(http.StatusNoContent)
			return
		}
	}

	if err := g.dispatch(w, r); err != nil {
		g.reject(w, r, err)
	}
}

// reject counts and answers a request that wasn't dispatched to its method.
func (g *Gateway) reject(w http.ResponseWriter, r *http.Request, err error) {
	// Fall back to the path's POST route, so that a wrong method or a rejected preflight also
	// counts as a rejected check or write.
	target, found := g.routes[r.URL.Path][r.Method]
	if !found {
		target, found = g.routes[r.URL.Path][http.MethodPost]
	}

	if found {
		// A call's context identifies the caller, but invalid headers leave only its address.
		ctx := r.Context()
		if withCaller, cancel, headerErr := g.callContext(r); headerErr == nil {
			defer cancel()
			ctx = withCaller
		}
		g.services.CountRejected(ctx, target.method.Name, err)
	}
	writeError(w, err)
}

// abortOnPanic logs a panic and aborts the request. It must be deferred.
func (g *Gateway) abortOnPanic(r *http.Request) {
	if cause := recover(); cause != nil {
		g.logger.LogAttrs(r.Context(), slog.LevelError, "HTTP request panicked",
			slog.Any("panic", cause), slog.String("stack", string(debug.Stack())))
		panic(http.ErrAbortHandler)
	}
}

// allowCrossOrigin sets the CORS headers for an allowed origin.
func allowCrossOrigin(header http.Header, r *http.Request) {
	header.Add("Vary", "Origin")
	header.Set("Access-Control-Allow-Origin", r.Header.Get("Origin"))
	header.Set("Access-Control-Expose-Headers", "Retry-After")

	if r.Method == http.MethodOptions {
		header.Set("Access-Control-Allow-Methods", "GET, POST, PUT")
		header.Set("Access-Control-Allow-Headers", "Authorization, Content-Type, Grpc-Timeout")
		header.Set("Access-Control-Max-Age", "600")
	}
}

// dispatch passes a request to its route. It returns an error for a request that it rejects.
func (g *Gateway) dispatch(w http.ResponseWriter, r *http.Request) error {
	ofPath, found := g.routes[r.URL.Path]
	if !found {
		return errUnknownPath
	}
	target, found := ofPath[r.Method]
	if !found {
		w.Header().Set("Allow", strings.Join(slices.Sorted(maps.Keys(ofPath)), ", "))
		return errWrongMethod
	}

	if target.page != nil {
		target.page(w, r)
		return nil
	}
	return g.serveCall(w, r, target.method)
}

func serveOpenAPI(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/yaml")
	_, _ = w.Write(openapi.Document) // fails only if the client is gone
}

func (g *Gateway) serveHealth(w http.ResponseWriter, r *http.Request) {
	if !g.services.IsServing(r.Context()) {
		writeError(w, consent.ErrNotReady)
		return
	}

	w.Header().Set("Content-Type", jsonType)
	_, _ = w.Write([]byte(`{"status":"SERVING"}`)) // fails only if the client is gone
}
