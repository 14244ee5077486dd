from fastapi import FastAPI, Request, Response

app = FastAPI()


@app.get("/health")
@app.get("/items/")
def scheme(request: Request):
    return Response(request.url.scheme)


@app.get("/file")
def file():
    return Response(bytes(40_000_000))
