"""The code that the asyncio and blocking APIs share. Nothing here waits for the store."""
