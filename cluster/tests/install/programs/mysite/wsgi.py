from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

settings.configure(ALLOWED_HOSTS=["django.test"], ROOT_URLCONF=__name__, MIDDLEWARE=["django.middleware.common.CommonMiddleware"])
urlpatterns = [
    path("admin/login/", lambda _: HttpResponse()),
    path("items/", lambda request: HttpResponse(request.scheme)),
    path("file", lambda _: HttpResponse(bytes(40_000_000))),
]
application = get_wsgi_application()
