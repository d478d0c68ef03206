"""The cluster as one actor sees it: topics, leaders, permissions and limits."""
