# Builds the image from a checkout, with nothing but Docker: docker build -t consentd .
# The image has the same layout, user and entry point as the one that "make packages" builds.
FROM golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
RUN make build && install -D bin/consentd /usr/bin/consentd
RUN install -d -m 700 /rootfs/var/lib/consentd && install -d -m 777 /rootfs/tmp

FROM scratch
COPY --from=build /usr/bin/consentd /usr/bin/consentd
COPY --from=build --chown=65532:65532 /rootfs /
USER 65532:65532
ENV PATH=/usr/bin
WORKDIR /var/lib/consentd
ENTRYPOINT ["consentd"]
