import os
import socket

from django.conf import settings
from django.core.signing import Signer
from django.http import HttpRequest, JsonResponse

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
