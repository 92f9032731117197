"""TCP relays on loopback, which stand in for a published port or a distant network."""

import asyncio
import contextlib
import functools
import threading
import time

HOST = "127.0.0.1"
CHUNK_BYTES = 1 << 16


class Relays:
    """Any number of relays, served by one thread that ends with the process."""

    def __init__(self):
        self.loop = asyncio.new_event_loop()
        # The event loop keeps only weak references to its tasks.
        self.connections = set()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def add(self, port, round_trip_ms=0, streams=None):
        """Returns a new address that leads to this port. The TCP handshake is not delayed. If
        `streams` is a list, each connection adds two bytearrays: all that was sent and returned."""
        serve = functools.partial(self.serve, port, round_trip_ms / 2_000, streams)
        started = asyncio.run_coroutine_threadsafe(asyncio.start_server(serve, HOST, 0), self.loop)
        return f"{HOST}:{started.result().sockets[0].getsockname()[1]}"

    async def serve(self, port, delay_s, streams, from_client, to_client):
        self.connections.add(asyncio.current_task())
        with contextlib.closing(to_client), contextlib.suppress(OSError):
            from_server, to_server = await asyncio.open_connection(HOST, port)
            with contextlib.closing(to_server):
                requests, responses = asyncio.Queue(), asyncio.Queue()
                sent, returned = None, None
                if streams is not None:
                    sent, returned = bytearray(), bytearray()
                    streams.append((sent, returned))
                await asyncio.gather(
                    receive(from_client, requests, sent), deliver(requests, to_server, delay_s),
                    receive(from_server, responses, returned),
                    deliver(responses, to_client, delay_s))
        self.connections.remove(asyncio.current_task())


async def receive(reader, chunks, copy):
    """Queues each chunk with its time of arrival. An empty chunk marks the end of the stream."""
    with contextlib.suppress(OSError):
        while chunk := await reader.read(CHUNK_BYTES):
            if copy is not None:
                copy += chunk
            chunks.put_nowait((time.monotonic(), chunk))
    chunks.put_nowait((time.monotonic(), b""))


async def deliver(chunks, writer, delay_s):
    """Forwards the chunks and the end of the stream in order, each `delay_s` after its arrival."""
    with contextlib.suppress(OSError):
        while True:
            arrived_at, chunk = await chunks.get()
            await asyncio.sleep(arrived_at + delay_s - time.monotonic())
            if not chunk:
                writer.write_eof()
                return
            writer.write(chunk)
            await writer.drain()
