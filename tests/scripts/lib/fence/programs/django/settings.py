import os
from urllib.parse import urlsplit

import pymysql

pymysql.install_as_MySQLdb()
url = urlsplit(os.environ["DATABASE_URL"])
login = {"HOST": url.hostname, "PORT": url.port, "USER": url.username, "PASSWORD": url.password}
DATABASES = {"default": {"ENGINE": f"django.db.backends.{url.scheme}", "NAME": url.path[1:], **login}}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INSTALLED_APPS = ["bank"]
