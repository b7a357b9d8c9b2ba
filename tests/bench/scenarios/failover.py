"""Grows a cluster to three frontends, and kills its leader."""

from .cluster import Cluster, require


def add_followers(cluster: Cluster) -> None:
    """Later statements go to one of the new frontends."""
    for node in ("fe-1", "fe-2"):
        address = cluster.spawn_frontend(node, mysql := cluster.port(), helper=cluster.first_frontend)
        cluster.sql(f'ALTER SYSTEM ADD FOLLOWER "{address}"')
        cluster.wait_for(f"{node} to vote", lambda: all(row["Votes"] == "Yes" for row in cluster.sql("SHOW FRONTENDS")))
    [leader] = (row for row in cluster.sql("SHOW FRONTENDS") if row["IsMaster"] == "true")
    require(leader["CurrentConnected"] == "Yes", f"the leader has changed to {leader}")
    cluster.mysql = mysql
    cluster.sessions.clear()
    cluster.wait_for("the follower", cluster.is_alive)


def kill_leader(cluster: Cluster) -> None:
    cluster.kill("fe")
