info:
  description: |-
    The HTTP/JSON API of consentd, for checks, records, policies and cluster administration. See docs/http.md.

    **Use a person's data only if `allowed` is true.** A denial has HTTP status 200. So does a permission that
    can't be decided, whose result has a status instead of an answer.

    **Errors** are a google.rpc.Status whose details contain one google.rpc.ErrorInfo with a reason.
    docs/errors.md lists the reasons.

    **Streams** use newline-delimited JSON in both directions. The last line of a response is a status, and the
    stream is complete only if its code is 0.

    **Field names** are as shown here; requests may also use lowerCamelCase. Unknown fields are rejected.
    64-bit integers are strings in responses.
  license:
    name: Apache-2.0
    url: https://www.apache.org/licenses/LICENSE-2.0
servers:
  - url: http://127.0.0.1:7436
    description: The address of --http-listen.
# Without --callers, no token is needed.
security:
  - {}
  - token: []
paths:
  /healthz:
    get:
      description: GetHealth reports whether the server is ready to answer checks. If not, it fails with NOT_READY.
      operationId: Health_GetHealth
      security: []
      responses:
        "200":
          description: The server is ready.
          content:
            application/json:
              schema:
                type: object
                properties:
                  status:
                    type: string
        default:
          description: The server isn't ready.
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Status'
  /v1/forward-auth:
    get:
      description: |-
        ForwardAuth runs a check for a reverse proxy, and returns the answer in headers. A denial has status 200,
        or 403 with enforce. Any HTTP method is accepted. See docs/proxies.md.
      operationId: Proxy_ForwardAuth
      parameters:
        - name: permission
          in: query
          required: true
          description: A permission to check.
          schema:
            type: array
            items:
              type: string
        - name: cookie
          in: query
          description: The name of the cookie that holds the visitor's id. If omitted, the id comes from Consent-Subject.
          schema:
            type: string
        - name: tenant
          in: query
          schema:
            type: string
        - name: enforce
          in: query
          description: 'Set to "true" to respond with 403 unless every permission is allowed. Otherwise, omit it.'
          schema:
            type: string
            enum: ["true"]
        - name: Consent-Subject
          in: header
          schema:
            type: string
      responses:
        "200":
          description: The answer, which may be a denial.
          headers:
            Consent-Allowed:
              description: The allowed permissions, comma-separated. Empty if there are none.
              schema:
                type: string
            Consent-Reason:
              description: The reason for each permission, or a single error reason.
              schema:
                type: string
        "403":
          description: With enforce, a permission is denied or the check failed.
        default:
          description: A parameter is invalid.
          content:
            application/json:
              schema:
                $ref: '#/components/schemas/Status'
components:
  securitySchemes:
    token:
      type: http
      scheme: bearer
      description: A caller's token, as configured in the --callers file. Remote clients must send it over TLS.
  schemas:
    Status:
      description: An error, or the final status of a stream. Code 0 means success.
      properties:
        code:
          description: The gRPC status code.
        message:
          description: The cause and the remedy. The text may change, so match on the reason in details.
        details:
          description: One google.rpc.ErrorInfo, plus a google.rpc.BadRequest for invalid fields.
    GoogleProtobufAny:
      description: A message whose type is given in @type.
