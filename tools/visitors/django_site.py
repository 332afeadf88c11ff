"""The Django project of `django_form`, in one file. It runs in the site's containers."""

import os

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

settings.configure(
    ALLOWED_HOSTS=["*"],
    MIDDLEWARE=["django.middleware.security.SecurityMiddleware"],
    ROOT_URLCONF=__name__,
    SECURE_PROXY_SSL_HEADER=("HTTP_X_FORWARDED_PROTO", "https"),
    SECURE_SSL_REDIRECT=True,
    USE_I18N=False,
)
urlpatterns = [path("", lambda _: HttpResponse(os.environ["RELEASE"]))]
application = get_wsgi_application()
