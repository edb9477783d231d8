"""Tests that every JobManager of a cluster serves the API with the caller's rights."""

from support import ADDRESSES, IDLE_JOB, admin, connect, new_token, raises


def test_every_jobmanager_gives_the_same_responses():
    token = new_token("ada", "developer:group")
    hidden = admin.submit(IDLE_JOB)
    jobs = set()
    for address in ADDRESSES:
        client = connect(token, f"http://{address}")
        job = client.submit(IDLE_JOB, idempotency_key="submit")
        jobs.add(job.id)
        assert [(job.id, job.owner) for job in client.jobs()] == [(id, "ada") for id in jobs]
        assert client.tables() == []
        client.create_stream("group/in")
        client.append("group/in", ["once"], idempotency_key="append")
        assert [record.value for record in client.read("group/in")] == [b"once"]
        with raises("NOT_FOUND"):
            client.cancel(hidden)
        with raises("PERMISSION_DENIED"):
            client.create_stream("other/in")
        with raises("UNAUTHENTICATED"):
            connect("weir_unknown", f"http://{address}").jobs()
        assert connect("", f"http://{address}").job(hidden).id == hidden.id
    assert len(jobs) == 1
