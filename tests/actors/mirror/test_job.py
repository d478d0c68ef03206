"""The tasks of a mirror's job end together, and never end the process."""

import asyncio

import pytest

from logeion.actors.mirror.job import Job


@pytest.mark.parametrize("cancelled", [False, True])
def test_a_failure_ends_the_other_tasks_and_reaches_the_waiter_unless_that_is_cancelled(cancelled):
    async def main():
        loop, cleaned, fatal = asyncio.get_running_loop(), [], []
        loop.set_exception_handler(lambda _, context: fatal.append(context))

        async def endless():
            try:
                await asyncio.Event().wait()
            finally:
                await asyncio.sleep(0)  # nothing may happen: a second cancellation would skip the next line
                cleaned.append(True)

        async def fail():
            if cancelled:
                waiter.cancel()
            raise OSError("broken")

        job = Job(loop)
        waiter = loop.create_task(job.wait())
        job.start_task(endless)
        job.start_task(fail)
        with pytest.raises(asyncio.CancelledError if cancelled else OSError):
            await waiter
        assert cleaned and not job.tasks and not fatal

    asyncio.run(main())
