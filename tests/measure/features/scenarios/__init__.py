"""The features to time. Each module has a table `FEATURES`."""
from features.scenarios import (
    access,
    agent,
    cluster,
    endpoints_file,
    folder,
    inspector,
    limits,
    main_path,
    management,
    rehearsal,
    streams,
)

FEATURES = [
    *main_path.FEATURES, *endpoints_file.FEATURES, *access.FEATURES, *agent.FEATURES, *folder.FEATURES,
    *inspector.FEATURES, *streams.FEATURES, *management.FEATURES, *cluster.FEATURES, *limits.FEATURES,
    *rehearsal.FEATURES,
]
