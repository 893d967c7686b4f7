// The module path has no host, so imports work wherever the repository is hosted. Users name the host in a replace directive; see
// README.md. To support a plain `go get HOST/PATH/clients/go`, set that path here and in the imports of fake.go and example_test.go
// before tagging a release. Existing replace directives keep working.
module leasehold

go 1.21
