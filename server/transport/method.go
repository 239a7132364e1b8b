package transport

import (
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// Method describes a gRPC method, for code that forwards calls without knowing their types: the
// HTTP gateway and a sidecar's proxy.
type Method struct {
	Name          string // such as /consent.v1.PermissionService/Check
	Input         protoreflect.MessageType
	Output        protoreflect.MessageType
	ClientStreams bool
	ServerStreams bool
}

// MethodOf returns the Method for a descriptor. It fails if the message types aren't registered.
func MethodOf(descriptor protoreflect.MethodDescriptor) (Method, error) {
	input, err := protoregistry.GlobalTypes.FindMessageByName(descriptor.Input().FullName())
	if err != nil {
		return Method{}, err
	}
	output, err := protoregistry.GlobalTypes.FindMessageByName(descriptor.Output().FullName())
	if err != nil {
		return Method{}, err
	}

	service := string(descriptor.Parent().FullName())
	return Method{
		Name:          "/" + service + "/" + string(descriptor.Name()),
		Input:         input,
		Output:        output,
		ClientStreams: descriptor.IsStreamingClient(),
		ServerStreams: descriptor.IsStreamingServer(),
	}, nil
}
