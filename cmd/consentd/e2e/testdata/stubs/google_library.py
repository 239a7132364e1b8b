"""Uses the stubs of docs/grpc.md together with Google's client library, at the given address."""

import importlib
import sys
from pathlib import Path

import grpc
from consent.v1.permission_service_pb2 import CheckRequest
from consent.v1.permission_service_pb2_grpc import PermissionServiceStub
from google.api_core import exceptions
from google.rpc import code_pb2, error_details_pb2, status_pb2


class Unavailable(grpc.RpcError):
    """A retryable error of a Google service, with a detail that consentd's protos lack."""

    def code(self) -> grpc.StatusCode:
        return grpc.StatusCode.UNAVAILABLE

    def details(self) -> str:
        return "try again"

    def trailing_metadata(self) -> list[tuple[str, bytes]]:
        status = status_pb2.Status(code=code_pb2.UNAVAILABLE, message=self.details())
        status.details.add().Pack(error_details_pb2.QuotaFailure())
        return [("grpc-status-details-bin", status.SerializeToString())]


def main(address: str) -> None:
    for module in Path("consent/v1").glob("*.py"):
        importlib.import_module(f"consent.v1.{module.stem}")

    with grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
        stub = PermissionServiceStub(channel)
        request = CheckRequest(subject="anna@example.com", permissions=["newsletter/email"])
        print("allowed:", stub.Check(request, timeout=60).results[0].answer.allowed)

        request.tenant = "other"
        try:
            stub.Check(request, timeout=60)
        except grpc.RpcError as error:
            print("consentd:", exceptions.from_grpc_error(error).reason)

    print("Google:", type(exceptions.from_grpc_error(Unavailable())).__name__)


main(sys.argv[1])
