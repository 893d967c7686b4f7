package main

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/health" // enables health checks
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// Field numbers of mutex.proto. The name and the handle are each the string in field 1 of their message, so StringValue with
// unknown fields replaces generated code.
const (
	ttlField, requestIDField                 = 2, 8 // MutexLockRequest
	lockRenewAfterField, lockValidForField   = 3, 4 // MutexLockResponse
	renewRenewAfterField, renewValidForField = 1, 2 // MutexRenewResponse
)

const mutexService = "/leasehold.v1.MutexService/"

// From docs/grpc.md.
const holderServiceConfig = `{
	"loadBalancingConfig": [{"round_robin": {}}],
	"healthCheckConfig": {"serviceName": "leasehold.v1.MutexService"},
	"methodConfig": [{
		"name": [{"service": "leasehold.v1.MutexService"}],
		"retryPolicy": {
			"maxAttempts": 5, "initialBackoff": "0.1s", "maxBackoff": "1s", "backoffMultiplier": 2,
			"retryableStatusCodes": ["UNAVAILABLE"]
		}
	}]
}`

func init() { libraries["grpc"], holders["grpc"] = connectGrpc, holdGrpc }

func newChannel(addresses []string, serviceConfig string, options ...grpc.DialOption) *grpc.ClientConn {
	var state resolver.State
	for _, address := range addresses {
		state.Addresses = append(state.Addresses, resolver.Address{Addr: address})
	}
	nodes := manual.NewBuilderWithScheme("nodes")
	nodes.InitialState(state)
	return must(grpc.NewClient("nodes:///localhost", append(options, grpc.WithResolvers(nodes),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultServiceConfig(serviceConfig))...))
}

// newLockRequest generates a request id. A ttl of 0 selects the server's default.
func newLockRequest(name string, ttl time.Duration) *wrapperspb.StringValue {
	var id [16]byte
	rand.Read(id[:])
	fields := protowire.AppendString(protowire.AppendTag(nil, requestIDField, protowire.BytesType), hex.EncodeToString(id[:]))
	if ttl > 0 {
		fields = protowire.AppendVarint(protowire.AppendTag(fields, ttlField, protowire.VarintType), uint64(ttl.Milliseconds()))
	}
	request := wrapperspb.String(name)
	request.ProtoReflect().SetUnknown(fields)
	return request
}

// durationField reads milliseconds from the unknown fields of a response.
func durationField(response proto.Message, wanted protowire.Number) time.Duration {
	for fields := response.ProtoReflect().GetUnknown(); len(fields) > 0; {
		number, _, length := protowire.ConsumeField(fields)
		if number == wanted {
			value, _ := protowire.ConsumeVarint(fields[protowire.SizeTag(number):])
			return time.Duration(value) * time.Millisecond
		}
		fields = fields[length:]
	}
	return 0
}

// connectGrpc uses the unary calls of mutex.proto. They go to all nodes in turn, as docs/grpc.md recommends and as those of
// etcd's client do.
func connectGrpc(addresses []string, _ int) loadClient {
	channel := newChannel(addresses, `{"loadBalancingConfig": [{"round_robin": {}}]}`)
	call := func(method string, request *wrapperspb.StringValue) string {
		var response wrapperspb.StringValue
		check(channel.Invoke(context.Background(), mutexService+method, request, &response))
		return response.Value
	}
	return statelessClient(func(name string, work func()) {
		handle := call("Lock", newLockRequest(name, 0))
		work()
		call("Unlock", wrapperspb.String(handle))
	}, channel.Close)
}

// isUndecided reports whether docs/grpc.md prescribes a retry.
func isUndecided(err error) bool {
	switch status.Code(err) {
	case codes.OK, codes.Aborted, codes.NotFound, codes.InvalidArgument, codes.FailedPrecondition, codes.ResourceExhausted,
		codes.Unauthenticated, codes.PermissionDenied, codes.Unimplemented:
		return false
	}
	return true
}

// holdGrpc follows the rules and the channel settings of docs/grpc.md.
func holdGrpc(addresses []string, name string, ttl time.Duration, held func()) error {
	const retryDelay, renewTimeout = 100 * time.Millisecond, time.Second
	reconnect := grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: 5 * time.Second}
	reconnect.Backoff.MaxDelay = time.Second
	channel := newChannel(addresses, holderServiceConfig, grpc.WithConnectParams(reconnect),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 2 * time.Second}))
	defer channel.Close()

	var grant wrapperspb.StringValue
	var sent time.Time
	for request := newLockRequest(name, ttl); ; time.Sleep(retryDelay) {
		sent = time.Now()
		if err := channel.Invoke(context.Background(), mutexService+"Lock", request, &grant); err == nil {
			break
		} else if !isUndecided(err) {
			return err
		}
	}
	held()
	delay, validUntil := durationField(&grant, lockRenewAfterField), sent.Add(durationField(&grant, lockValidForField))
	if time.Until(validUntil) < 2*delay {
		delay = 0
	}
	for {
		time.Sleep(delay)
		sent = time.Now()
		var renewal emptypb.Empty
		ctx, cancel := context.WithTimeout(context.Background(), renewTimeout)
		err := channel.Invoke(ctx, mutexService+"Renew", wrapperspb.String(grant.Value), &renewal)
		cancel()
		switch {
		case time.Now().After(validUntil):
			return nil
		case err == nil:
			delay, validUntil = durationField(&renewal, renewRenewAfterField), sent.Add(durationField(&renewal, renewValidForField))
		case isUndecided(err):
			delay = retryDelay
		default:
			return nil
		}
	}
}
