#!/usr/bin/env bash
# Runs the examples of flux/examples/languages on a cluster from `init`, and compiles the .proto files for Go and Java.
#
#   cluster/tests/external/languages/run.sh PATH/TO/cluster
#
# Installs the missing protobuf compilers with apt-get, which needs root. The first run also compiles Go's standard library and gRPC.
set -euo pipefail
# shellcheck source=cluster/testkit/scripts/testkit.sh
source "$(dirname "$0")/../../../testkit/scripts/testkit.sh"

need protoc:protobuf-compiler \
  protoc-gen-go:protoc-gen-go protoc-gen-go-grpc:protoc-gen-go-grpc grpc_java_plugin:protobuf-compiler-grpc-java-plugin \
  /usr/share/java/grpc-stub.jar:libgrpc-java /usr/share/java/protobuf.jar:libprotobuf-java \
  /usr/share/java/geronimo-annotation-1.3-spec.jar:libgeronimo-annotation-1.3-spec-java

make_work
# Without -trimpath, Go's cache would miss in each new directory. The JVM's optimising compiler does not pay off in a short run.
export CGO_ENABLED=0 GOFLAGS=-trimpath JAVA_TOOL_OPTIONS='-XX:TieredStopAtLevel=1 -XX:+UseSerialGC'

compile_protos() {
  cd "$checkout/proto/proto"
  mkdir "$work"/{go,java}
  find . -name '*.proto' -exec protoc --go_out="$work/go" --go-grpc_out="$work/go" --java_out="$work/java" \
    --plugin=protoc-gen-grpc-java="$(command -v grpc_java_plugin)" --grpc-java_out="$work/java" {} +
  cd "$work/go/flux"
  cp "$here"/go.{mod,sum} .
  nice go build ./...
  jars=$(printf '/usr/share/java/%s.jar:' protobuf grpc-{api,protobuf,stub} guava geronimo-annotation-1.3-spec)
  find "$work/java" -name '*.java' -exec nice javac -proc:none -cp "$jars" {} +
  echo "ok: the .proto files compile for Go and Java"
}

cd "$checkout/flux/examples/languages"
[[ -z $(gofmt -l .) ]] || fail "service.go is not formatted; run gofmt -w"
go vet service.go
go build -o "$work/service" service.go
javac -Xlint:all -Werror -d "$work" Service.java

# The examples mostly wait, so the compilers run beside them.
compile_protos &
unset_proxies
failed=0
python3 "$here/examples.py" "$cluster" "$work" || failed=1
wait $! || fail "the .proto files do not compile"
exit "$failed"
