// Package rpcmethod describes gRPC methods for code that passes calls on without knowing their
// types: the HTTP gateway, and the proxy of a sidecar.
package rpcmethod

import (
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// Method is a method of a gRPC service.
type Method struct {
	Name          string // such as /consent.v1.PermissionService/Check
	Input         protoreflect.MessageType
	Output        protoreflect.MessageType
	ClientStreams bool
	ServerStreams bool
}

// Of returns the Method for a descriptor. It fails if the message types aren't registered.
func Of(descriptor protoreflect.MethodDescriptor) (Method, error) {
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
