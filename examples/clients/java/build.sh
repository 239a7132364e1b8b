#!/bin/sh
# Generates the code of the API, and compiles Check.java into a folder: build.sh DIR. Needs these packages of Debian:
# default-jdk-headless, protobuf-compiler, libprotobuf-dev, protobuf-compiler-grpc-java-plugin, libgrpc-java, libnetty-java,
# libperfmark-java, libprotobuf-java, libguava-java, libgoogle-gson-java and libgeronimo-annotation-1.3-spec-java.
set -eu
mkdir -p "$1/lib"
out=$(realpath "$1")
cd "$(dirname "$0")/../../.."
jars=$(cd /usr/share/java && realpath -e grpc-*.jar netty-*.jar perfmark-api.jar protobuf.jar \
	guava.jar gson.jar geronimo-annotation-*.jar)
echo "$jars" | xargs ln -sft "$out/lib"
# Debian's common protos lack ErrorInfo, so this stand-alone program uses the shortened copies in
# proto/google. In an application, they would shadow proto-google-common-protos: leave them out.
protoc -I proto --java_out="$out" --plugin=protoc-gen-grpc-java=/usr/bin/grpc_java_plugin --grpc-java_out="$out" \
	$(find proto/consent proto/google -name '*.proto')
javac -J-XX:TieredStopAtLevel=1 -proc:none -cp "$out/lib/*" -sourcepath "$out" -d "$out" examples/clients/java/Check.java
