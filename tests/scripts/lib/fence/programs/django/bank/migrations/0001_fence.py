from pathlib import Path

from django.db import migrations


class Migration(migrations.Migration):
    operations = [migrations.RunSQL(Path(__file__).with_name("fence.sql").read_text().split("\n\n"))]
