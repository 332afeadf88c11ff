"""Takes orders, and lists those that each kind of storage has."""

from pathlib import Path

from django.conf import settings
from django.core.files.base import ContentFile
from django.http import HttpResponse
from django.urls import path

from shop.models import Order
from shop.worker import DATA, QUEUE, cache


def place(request, number):
    Order.objects.create(number=number, picture=ContentFile(str(number), name=str(number)))
    with (DATA / "journal").open("a") as journal:
        journal.write(f"{number}\n")
    cache.sadd("orders", number)
    cache.lpush(QUEUE, number)
    return HttpResponse(status=201)


def listing(request):
    stores = {
        "postgres": Order.objects.values_list("number", flat=True),
        "uploads": [file.read_text() for file in Path(settings.MEDIA_ROOT).iterdir()],
        "journal": (DATA / "journal").read_text().split(),
        "redis": cache.smembers("orders"),
        "receipts": [file.read_text() for file in DATA.glob("receipt-*")],
    }
    lines = (" ".join(map(str, [name, *numbers])) for name, numbers in stores.items())
    return HttpResponse("\n".join(lines), content_type="text/plain")


urlpatterns = [path("orders/<int:number>", place), path("orders", listing)]
