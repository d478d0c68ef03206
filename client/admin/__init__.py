# Pickles of release 0.2.0 name these classes here; see ``logeion.client``.
from .admin import ClusterInfo as ClusterInfo
from .admin import ConfigValue as ConfigValue
