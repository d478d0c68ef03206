"""The topic that is the log of the schema registry. Pure.

The name is not reserved, and the topic is not internal: other registries keep their log under this name too.
"""

SCHEMAS_TOPIC = "_schemas"
