import os
import socket
import urllib.request

from django.conf import settings
from django.core.signing import Signer
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.views.decorators.csrf import csrf_exempt

from .models import Order
from .tasks import write_receipt


def index(_request: HttpRequest) -> JsonResponse:
    # The query names every column, so it fails if a migration is missing.
    latest = Order.objects.values().last()
    # Unlike its parent, the process group of a worker stays the same when gunicorn is killed.
    copy = {"version": settings.BASE_DIR.name, "host": socket.gethostname(), "copy": f"{socket.gethostname()}:{os.getpgrp()}"}
    return JsonResponse({**copy, "signature": Signer().signature("shop"), "latest": latest})


def create(request: HttpRequest) -> JsonResponse:
    order = Order.objects.create(attachment=request.FILES["attachment"])
    write_receipt.delay(order.pk)
    return JsonResponse({"id": order.pk})


@csrf_exempt
def checkout(request: HttpRequest) -> HttpResponse:
    """Calls the service `pay` once, with the method in the query."""
    call = urllib.request.Request(os.environ["PAY_URL"] + "/charge", method=request.GET["method"])
    with urllib.request.urlopen(call, timeout=25) as response:
        return HttpResponse(response.read())
