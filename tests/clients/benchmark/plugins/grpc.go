package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// The number of MutexLockRequest.request_id.
const requestIDField = 8

func init() { libraries["grpc"] = connectGrpc }

// connectGrpc uses the unary calls of mutex.proto. They go to all nodes in turn, as docs/grpc.md recommends and as those of
// etcd's client do.
func connectGrpc(addresses []string, _ int) loadClient {
	var state resolver.State
	for _, address := range addresses {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: address})
	}
	nodes := manual.NewBuilderWithScheme("nodes")
	nodes.InitialState(state)
	channel := must(grpc.NewClient("nodes:///leasehold", grpc.WithResolvers(nodes),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultServiceConfig(`{"loadBalancingConfig": [{"round_robin": {}}]}`)))
	// The name and the handle are each the string in field 1 of their message, so StringValue replaces generated code.
	call := func(method string, request *wrapperspb.StringValue) string {
		var response wrapperspb.StringValue
		check(channel.Invoke(context.Background(), "/leasehold.v1.MutexService/"+method, request, &response))
		return response.Value
	}
	return statelessClient(func(name string, work func()) {
		var id [16]byte
		rand.Read(id[:])
		request := wrapperspb.String(name)
		tag := protowire.AppendTag(nil, requestIDField, protowire.BytesType)
		request.ProtoReflect().SetUnknown(protowire.AppendString(tag, hex.EncodeToString(id[:])))
		handle := call("Lock", request)
		work()
		call("Unlock", wrapperspb.String(handle))
	}, channel.Close)
}
