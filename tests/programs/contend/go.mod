module leasehold.test/contend

go 1.27

require golang.org/x/sys v0.51.0
