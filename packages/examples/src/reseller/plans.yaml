default: free
plans:
  free:
    requests: { meter: requests, per: key, rate: 20/minute }
    running: { concurrent: 2 }
    monthly: { meter: tokens, included: 10_000, every: period }
  pro:
    requests: { meter: requests, per: key, rate: 600/minute, burst: 100 }
    tokens: { meter: tokens, per: key, rate: 400_000/minute }
    running: { concurrent: 8 }
    session: { meter: tokens, max: 200_000, every: 5h, from: first-use }
    monthly: { meter: tokens, included: 50_000, then: credit, every: period }
shared:
  provider: { meter: tokens, rate: 1_000_000/minute }
